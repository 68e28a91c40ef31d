package tsdb

import (
	"cmp"
	"strconv"
	"strings"
)

// Key identifies the data of one incarnation of a tenant by the tenant ID and the control state
// revision at which the tenant was created. A tenant that is deleted and recreated gets a new
// incarnation, which shares no data with the old incarnation.
type Key struct {
	Tenant      string
	Incarnation uint64
}

// String returns <tenant>.<incarnation>, which is also the name of the tenant's directory.
func (k Key) String() string {
	return k.Tenant + "." + strconv.FormatUint(k.Incarnation, 10)
}

// Compare orders keys by tenant, then by incarnation.
func (k Key) Compare(o Key) int {
	return cmp.Or(cmp.Compare(k.Tenant, o.Tenant), cmp.Compare(k.Incarnation, o.Incarnation))
}

// Valid reports whether the tenant ID contains only allowed characters, which makes it safe as a
// file name. IDs are already validated on input; this is a second check before an ID is used in a
// path.
func (k Key) Valid() bool {
	if len(k.Tenant) == 0 || len(k.Tenant) > 128 {
		return false
	}
	for i := range len(k.Tenant) {
		c := k.Tenant[i]
		letter := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !letter && (i == 0 || !strings.ContainsRune("._:@=+-", rune(c))) {
			return false
		}
	}
	return true
}

// ParseKey is the inverse of String. ok is false if name is not a valid key.
func ParseKey(name string) (k Key, ok bool) {
	dot := strings.LastIndexByte(name, '.')
	if dot < 0 {
		return Key{}, false
	}
	n, err := strconv.ParseUint(name[dot+1:], 10, 64)
	if err != nil {
		return Key{}, false
	}
	k = Key{Tenant: name[:dot], Incarnation: n}
	return k, k.Valid() && k.String() == name
}
