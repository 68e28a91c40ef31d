package history

import (
	"fmt"
	"net"
	"strconv"
	"strings"
)

// ParseAddresses parses lists of Store Gateway addresses into shards. Commas separate shards, and
// "|" separates the gateways of one shard.
func ParseAddresses(lists []string) (shards [][]string, err error) {
	seen := map[string]bool{}
	for list := range strings.SplitSeq(strings.Join(lists, ","), ",") {
		if strings.TrimSpace(list) == "" {
			continue
		}
		var shard []string
		for address := range strings.SplitSeq(list, "|") {
			address = strings.TrimSpace(address)
			if err := checkAddress(address); err != nil {
				return nil, fmt.Errorf("%q: %w", address, err)
			}
			if seen[address] {
				return nil, fmt.Errorf("%q is listed twice", address)
			}
			seen[address], shard = true, append(shard, address)
		}
		shards = append(shards, shard)
	}
	return shards, nil
}

func checkAddress(address string) error {
	const want = "want HOST:PORT of a Store Gateway's --grpc-address, such as store:10905"
	switch {
	case strings.Contains(address, "://"):
		return fmt.Errorf("%s, without a scheme", want)
	case strings.Contains(address, "+"):
		return fmt.Errorf("DNS discovery is not supported: %s, for each gateway", want)
	}
	host, port, err := net.SplitHostPort(address)
	if n, badPort := strconv.ParseUint(port, 10, 16); err != nil || badPort != nil || n == 0 || host == "" || strings.ContainsAny(host, " \t/;@") {
		return fmt.Errorf("%s", want)
	}
	return nil
}
