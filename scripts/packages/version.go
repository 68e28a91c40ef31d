package main

import (
	"fmt"
	"regexp"
	"strings"
)

var semanticVersion = regexp.MustCompile(`^v?\d+\.\d+\.\d+(-[0-9A-Za-z.]+)?$`)

// packageVersion converts a semantic version to the form that deb and rpm sort correctly:
// 1.2.0~rc.1 comes before 1.2.0.
func packageVersion(version string) (string, error) {
	if !semanticVersion.MatchString(version) {
		return "", fmt.Errorf("invalid version %q: want a version such as 1.2.0 or 1.2.0-rc.1", version)
	}
	return strings.Replace(strings.TrimPrefix(version, "v"), "-", "~", 1), nil
}
