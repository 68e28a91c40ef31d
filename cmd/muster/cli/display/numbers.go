package display

import (
	"fmt"
	"strings"
)

// Plural formats a count with a singular or plural noun: 1 node, 2 nodes.
func Plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// Bar renders a percentage as a progress bar of the given width.
func Bar(percent, width int) string {
	full := max(0, min(percent*width/100, width))
	return strings.Repeat("█", full) + strings.Repeat("░", width-full)
}

// Count formats a number with at most four digits and an SI suffix, such as 2.5M.
func Count(n float64) string {
	for _, unit := range []struct {
		size float64
		name string
	}{{1e9, "G"}, {1e6, "M"}, {1e3, "k"}} {
		if n >= unit.size*0.99995 { // a value just below a unit, such as 999,960, rounds up to it and is shown as 1M
			return fmt.Sprintf("%.4g%s", n/unit.size, unit.name)
		}
	}
	return fmt.Sprintf("%.0f", n)
}
