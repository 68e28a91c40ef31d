package rollout

import (
	"testing"
)

// Changed and missing output fields are reported, and new fields are allowed.
func TestWhatIsMissingIsFound(t *testing.T) {
	was := Answer{Args: []string{"tenant", "show"}, Data: []byte(`{"id":"a","limits":{"series":5},"rings":[{"name":"x"}]}`)}
	for data, want := range map[string]int{
		`{"id":"a","limits":{"series":5},"rings":[{"name":"x"}]}`:                 0,
		`{"id":"a","limits":{"series":5,"b":1},"rings":[{"name":"x"}],"more":[]}`: 0,
		`{"id":"a","limits":{},"rings":[{"name":"x"}]}`:                           1,
		`{"id":"a","limits":{"series":6},"rings":[{"name":"y"}]}`:                 2,
		`{"id":"a","limits":{"series":5},"rings":[]}`:                             3,
	} {
		is := Answer{Args: was.Args, Data: []byte(data)}
		found, err := changes(was, is)
		if err != nil || len(found) != want {
			t.Errorf("%s: %q, want %d", data, found, want)
		}
	}
	for data, want := range map[string]int{
		`{"id":"b","limits":{"series":6},"rings":[{"name":"y"},{"name":"z"}]}`: 0,
		`{"id":"b","limits":{"series":6},"rings":[{}]}`:                        1,
		`{"limits":{"series":6}}`:                                              1,
	} {
		if found := compareAnswers([]Answer{was}, []Answer{{Data: []byte(data)}}); len(found) != want {
			t.Errorf("%s: %q, want %d", data, found, want)
		}
	}
	if found := compareAnswers([]Answer{was}, []Answer{{Code: 2, Data: was.Data}}); len(found) != 1 {
		t.Errorf("another exit code: %q", found)
	}
}
