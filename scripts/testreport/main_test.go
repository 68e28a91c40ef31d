package main

import (
	"io"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheReportHasSkipsAndFailuresButNoOutputOfPassedTests(t *testing.T) {
	var out strings.Builder
	_, err := report(strings.NewReader(`
		{"Action":"output","Package":"a","Test":"Passes","Output":"noise\n"} {"Action":"pass","Package":"a","Test":"Passes"}
		{"Action":"output","Package":"b","Test":"Skips","Output":"  needs thanos\n"}
		{"Action":"output","Package":"b","Test":"Skips","Output":"--- SKIP: Skips\n"} {"Action":"skip","Package":"b","Test":"Skips"}
		{"Action":"pass","Package":"b","Elapsed":2}
		{"Action":"output","Package":"a","Test":"Fails","Output":"wrong\n"} {"Action":"fail","Package":"a","Test":"Fails"}
		{"Action":"output","Package":"a","Test":"Hangs","Output":"panic\n"} {"Action":"fail","Package":"a"}`), &out)
	require.NoError(t, err)
	require.Equal(t, "skip\tb\tSkips\tneeds thanos\nok  \tb\t2.0s\nwrong\npanic\n", out.String())
}

func TestAFailureOfGoTestIsReturned(t *testing.T) {
	require.Error(t, run([]string{"-count=invalid"}, io.Discard))
}

func TestTheReportListsMissingProgramsAndSlowTests(t *testing.T) {
	var out strings.Builder
	_, err := report(strings.NewReader(`
		{"Action":"output","Package":"a","Test":"Long","Output":"runs in make test-all\n"} {"Action":"skip","Package":"a","Test":"Long"}
		{"Action":"output","Package":"a","Test":"Real","Output":"this test needs minio\n"} {"Action":"skip","Package":"a","Test":"Real"}
		{"Action":"pass","Package":"a","Test":"Slow","Elapsed":2} {"Action":"pass","Package":"a","Test":"Fast","Elapsed":0.5}
		{"Action":"pass","Package":"a","Test":"Slower","Elapsed":3}`), &out)
	require.NoError(t, err)
	require.Equal(t, "not run\ta\tReal\tthis test needs minio\nslow\ta\tSlower\t3.0s\nslow\ta\tSlow\t2.0s\n", out.String())
}
