package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

const (
	// suitePackage is the import path of the suite's tests.
	suitePackage = "github.com/prometheus/complicance/remotewrite2"
	// receiver is the node's name in the suite's configuration. It is also the last name element of
	// every subtest that sends a request.
	receiver = "muster"
	// minAnswers is the number of HTTP responses that the pinned version of the compliance suite
	// logs. It guards against a suite that passes without sending requests.
	minAnswers = 205
	// validTwin is the name suffix that marks a compliance test as a repeat of another test. The repeat
	// sends the same request and requires status 204, so the original test's request is known to be valid.
	validTwin = "_returns_204"
)

// event is a line of go test -json.
type event struct {
	Action, Test, Output string
}

var (
	codeLine = regexp.MustCompile(`Response code from "` + receiver + `": (\d+)`)
	bodyLine = regexp.MustCompile(`Response body from "` + receiver + `": (".*")`)
)

// runSuite runs the suite and returns all responses and the names of the failed tests.
func runSuite(ctx context.Context, dir, config string) ([]answer, []string, error) {
	cmd := exec.CommandContext(ctx, "go", "test", "-json", "-count=1", "-vet=off", "-timeout=10m", suitePackage)
	cmd.Dir = dir
	cmd.Env = append(os.Environ(), "GOFLAGS=-mod=readonly", "GOWORK=off", "PROMETHEUS_RW2_COMPLIANCE_CONFIG_FILE="+config)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, runErr := cmd.Output()
	codes, bodies, names, failed, err := readEvents(out)
	if err != nil {
		return nil, nil, err
	}
	if len(codes) == 0 {
		return nil, nil, fmt.Errorf("run the suite: %w: %s%s", runErr, stderr.Bytes(), out)
	}
	if runErr != nil && len(failed) == 0 {
		failed = append(failed, fmt.Sprintf("go test: %v %s", runErr, stderr.Bytes()))
	}
	var answers []answer
	for _, test := range names {
		answers = append(answers, answer{test: test, code: codes[test], want: wanted(test, codes), body: bodies[test]})
	}
	return answers, failed, nil
}

// readEvents reads the output of go test -json.
func readEvents(out []byte) (codes map[string]int, bodies map[string]string, names, failed []string, err error) {
	codes, bodies = map[string]int{}, map[string]string{}
	lines := bufio.NewScanner(bytes.NewReader(out))
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var e event
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			continue // Skip the go command's own non-JSON output.
		}
		test := strings.TrimSuffix(e.Test, "/"+receiver)
		if e.Action == "fail" && e.Test != test {
			failed = append(failed, test)
		}
		if m := codeLine.FindStringSubmatch(e.Output); m != nil {
			codes[test], _ = strconv.Atoi(m[1])
			names = append(names, test)
		}
		if m := bodyLine.FindStringSubmatch(e.Output); m != nil {
			bodies[test], _ = strconv.Unquote(m[1])
		}
	}
	slices.Sort(failed)
	return codes, bodies, names, failed, lines.Err()
}

// withoutTwin lists the allowed status codes for exceptional compliance tests. Any other test must
// get status 400, unless the suite repeats its request in a test named "…_returns_204".
var withoutTwin = map[string][]int{
	"TestBadContentTypes/application_json":            {415},
	"TestBadContentTypes/image_png":                   {415},
	"TestBadContentEncodings/gzip":                    {415},
	"TestBadContentEncodings/deflate":                 {415},
	"TestRW1BasicCompatibility":                       {204},
	"TestEdgeCaseCombinations/metadata_without_data":  {204},
	"TestEdgeCaseCombinations/mixed_timestamp_data":   {204},
	"TestEdgeCaseCombinations/exemplars_without_data": {204, 400}, // Drafts of the specification disagree on this case.
	"TestExemplarValidation/exemplar_with_valid_name": {204},
	"TestMetadataValidation/metadata_with_valid_name": {204},
}

// wanted returns the allowed status codes for one of the suite's tests.
func wanted(test string, codes map[string]int) []int {
	if want, ok := withoutTwin[test]; ok {
		return want
	}
	if strings.HasSuffix(test, validTwin) {
		return []int{204}
	}
	twin := test + validTwin
	if base, ok := strings.CutSuffix(test, "/#00"); ok { // go test names an unnamed subtest "#00", but the subtest that repeats its request is "_returns_204", not "#00_returns_204".
		twin = base + "/" + validTwin
	}
	if _, ok := codes[twin]; ok {
		return []int{204}
	}
	return []int{400}
}
