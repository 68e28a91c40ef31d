package fields

import (
	"errors"
	"fmt"
	"slices"

	"github.com/muster-metrics/muster/cluster/state"
)

const trustedNetworks = "trusted_networks"

// editNetworks adds the networks in text to the JSON value of trusted_networks, or removes them.
func editNetworks(current any, text string, add bool) ([]any, error) {
	entries, _ := current.([]any)
	var texts []string
	for _, entry := range entries {
		texts = append(texts, fmt.Sprint(entry))
	}
	list, err := state.ParseNetworks(texts)
	if err != nil {
		return nil, err
	}
	given, err := state.ParseNetworks(Names(text))
	if err != nil {
		return nil, err
	}
	if len(given) == 0 {
		return nil, errors.New("want an address or a network")
	}
	if add {
		list = state.JoinNetworks(list, given)
	} else if list, err = removeNetworks(list, Names(text)); err != nil {
		return nil, err
	}
	edited := []any{}
	for _, network := range list {
		edited = append(edited, network)
	}
	return edited, nil
}

// removeNetworks removes the entries with the given names. It fails for a name without an entry, which may be mistyped.
func removeNetworks(list, names []string) ([]string, error) {
	kept := slices.Clone(list)
	for _, name := range names {
		networks, err := state.ParseNetworks([]string{name})
		if err != nil {
			return nil, err
		}
		isNamed := func(entry string) bool { return slices.Contains(networks, entry) }
		if !slices.ContainsFunc(list, isNamed) {
			return nil, fmt.Errorf("%s is not an entry of the list, which `muster settings show` prints", name)
		}
		kept = slices.DeleteFunc(kept, isNamed)
	}
	return kept, nil
}
