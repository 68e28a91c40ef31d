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
	} else if list, err = removeNetworks(list, given); err != nil {
		return nil, err
	}
	edited := []any{}
	for _, network := range list {
		edited = append(edited, network)
	}
	return edited, nil
}

// removeNetworks removes the entries within the given networks. It fails if a wider entry would keep one of them trusted.
func removeNetworks(list, given []string) ([]string, error) {
	list = slices.DeleteFunc(list, state.NewNetworkSet(given).Covers)
	if i := slices.IndexFunc(given, state.NewNetworkSet(list).Covers); i >= 0 {
		return nil, fmt.Errorf("%s is part of a wider trusted network: replace that network with narrower ones", given[i])
	}
	return list, nil
}
