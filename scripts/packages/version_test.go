package main

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPackageVersion(t *testing.T) {
	for version, want := range map[string]string{
		"v1.2.0":                            "1.2.0",
		"1.2.0":                             "1.2.0",
		"1.2.0-rc.1":                        "1.2.0~rc.1",
		"1.2.0-dev.20261220164542.g4b6a22d": "1.2.0~dev.20261220164542.g4b6a22d",
	} {
		got, err := packageVersion(version)
		require.NoError(t, err)
		require.Equal(t, want, got)
	}
	for _, version := range []string{"", "dev", "4b6a22d", "1.2", "1.2.0-5-gabcdef0"} {
		_, err := packageVersion(version)
		require.ErrorContains(t, err, "invalid version")
	}
}

func TestTheChangelogStartsWithTheCurrentVersion(t *testing.T) {
	file, err := os.ReadFile("../../cmd/muster/VERSION")
	require.NoError(t, err)
	version := strings.TrimSpace(string(file))
	_, err = packageVersion(version)
	require.NoError(t, err)
	changelog, err := os.ReadFile("../../CHANGELOG.md")
	require.NoError(t, err)
	_, sections, _ := strings.Cut(string(changelog), "\n## ")
	heading, _, _ := strings.Cut(sections, "\n")
	if release, ok := strings.CutSuffix(version, "-dev"); ok {
		require.Equal(t, release+" (unreleased)", heading)
	} else {
		require.Regexp(t, `^\Q`+version+`\E \(\d{4}-\d\d-\d\d\)$`, heading)
	}
}
