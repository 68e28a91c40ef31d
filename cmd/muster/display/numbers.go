package display

import (
	"fmt"
	"strings"
)

// Plural returns a number with its noun: 1 node, 2 nodes.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Bar draws a percentage.
func Bar(percent, width int) string {
	full := max(0, min(percent*width/100, width))
	return strings.Repeat("█", full) + strings.Repeat("░", width-full)
}

// Count writes a number with four digits at most: 2.5M.
func Count(n float64) string {
	for _, unit := range []struct {
		size float64
		name string
	}{{1e9, "G"}, {1e6, "M"}, {1e3, "k"}} {
		if n >= unit.size*0.99995 { // the number that four digits round up to the unit
			return fmt.Sprintf("%.4g%s", n/unit.size, unit.name)
		}
	}
	return fmt.Sprintf("%.0f", n)
}
