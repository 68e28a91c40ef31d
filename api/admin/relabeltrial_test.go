package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/prometheus/model/labels"
)

func TestRelabelTrialsAreChecked(t *testing.T) {
	read := func(body string) (RelabelTrial, error) {
		return ReadRelabelTrial(httptest.NewRequest(http.MethodPost, "/api/v1/tenants/a/relabel", strings.NewReader(body)))
	}
	many := strings.Repeat(`{"action":"drop"},`, 101)
	for body, field := range map[string]string{
		`{}`:                        "series",
		`{"series":[]}`:             "series",
		`{"series":["up"],"dry":1}`: "dry",
		`{"series":["up"],"rules":[{"regex":null}]}`:                                                     "rules.regex",
		`{"series":["up"],"rules":[{"separator":null}]}`:                                                 "rules.separator",
		`{"series":["up"],"rules":[{"replacement":null}]}`:                                               "rules.replacement",
		`{"series":["up","{{"]}`:                                                                         "series[1]",
		`{"series":["up[5m]"]}`:                                                                          "series[0]",
		`{"series":["` + strings.Repeat("x", maxTrialText+1) + `"]}`:                                     "series[0]",
		`{"series":["up"` + strings.Repeat(`,"up"`, maxTrialSeries) + `]}`:                               "series",
		`{"series":["up"],"rules":[{"action":"paint"}]}`:                                                 "rules[0].action",
		`{"series":["up"],"rules":[{},{"regex":"(a?b{10}){99}` + strings.Repeat("(cd){99}", 30) + `"}]}`: "rules[1].regex",
		`{"series":["up"],"rules":[` + strings.TrimSuffix(many, ",") + `]}`:                              "rules",
	} {
		if _, err := read(body); err == nil || problemOf(err).Field != field || problemOf(err).code != http.StatusBadRequest {
			t.Errorf("%.80s: %v, want an error of %s", body, err, field)
		}
	}
	own, err := read(`{"series":["up{job=\"a\"}"]}`)
	ok(t, err)
	none, err := read(`{"series":["{__name__=\"up\",job=\"a\"}"],"rules":[]}`)
	ok(t, err)
	if own.Rules != nil || none.Rules == nil || len(none.Rules) != 0 {
		t.Errorf("rules %v and %v, want the tenant's own and none", own.Rules, none.Rules)
	}
	if !labels.Equal(own.Series[0], none.Series[0]) {
		t.Errorf("%v is not %v", own.Series[0], none.Series[0])
	}
}

func TestSeriesAreWrittenAsInPromQL(t *testing.T) {
	for want, ls := range map[string]labels.Labels{
		`up`:                               labels.FromStrings("__name__", "up"),
		`up{job="a", x="\""}`:              labels.FromStrings("__name__", "up", "job", "a", "x", `"`),
		`{__name__="a.b", job="a"}`:        labels.FromStrings("__name__", "a.b", "job", "a"),
		`{job="a"}`:                        labels.FromStrings("job", "a"),
		`{__name__="a.b", "with.dot"="1"}`: labels.FromStrings("__name__", "a.b", "with.dot", "1"),
	} {
		if got := SeriesText(ls); got != want {
			t.Errorf("%s, want %s", got, want)
		}
		body := fmt.Sprintf(`{"series":[%q]}`, SeriesText(ls))
		if trial, err := ReadRelabelTrial(httptest.NewRequest(http.MethodPost, "/", strings.NewReader(body))); err != nil || !labels.Equal(trial.Series[0], ls) {
			t.Errorf("%s is read as %v: %v", want, trial.Series, err)
		}
	}
}
