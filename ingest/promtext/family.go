package promtext

import (
	"strings"

	"github.com/prometheus/common/model"

	"github.com/muster-metrics/muster/ingest/wire"
)

const (
	// familyBytes is the memory of a family and its index entries, without its texts.
	familyBytes = 256
	// reserveBytes is the smallest reservation, so that few lines need one.
	reserveBytes = 16 << 10
)

// family collects the HELP, TYPE and UNIT lines of a metric family.
type family struct {
	name, help, unit string
	kind             model.MetricType
	isDescribed      bool   // whether the batch has the metadata for tenant
	tenant           string // value of the split label in the family's last sample
}

// families holds the metric families of a body. The metadata of each goes to the tenants of its
// samples, which may follow anywhere in the body.
type families struct {
	byName     map[string]*family
	inOrder    []*family
	current    *family // family of the last HELP, TYPE or UNIT line
	grow       func(bytes int) (int, error)
	spareBytes int // reserved and not yet used
}

// suffixes lists the endings by which the name of a series can differ from the name of its family.
var suffixes = map[string]bool{
	"_total": true, "_created": true, "_bucket": true, "_count": true, "_sum": true, "_gcount": true, "_gsum": true, "_info": true,
}

// open makes the named family the current family, even if it fails, and reserves the memory for a line's texts.
func (fs *families) open(name []byte, lineBytes int) error {
	f := fs.byName[string(name)]
	switch {
	case f == nil:
		f = &family{name: string(name)}
		fs.byName[f.name] = f
		fs.inOrder = append(fs.inOrder, f)
		fs.spareBytes -= familyBytes
	case f != fs.current && f.isDescribed: // concatenated files describe a family again
		*f = family{name: f.name, tenant: f.tenant}
	}
	fs.current = f
	fs.spareBytes -= lineBytes
	if fs.spareBytes >= 0 || fs.grow == nil {
		return nil
	}
	more, err := fs.grow(reserveBytes - fs.spareBytes)
	fs.spareBytes += more
	return err
}

// find returns the family of a metric name, or nil.
func (fs *families) find(name string) *family {
	if f := fs.byName[name]; f != nil {
		return f
	}
	end := strings.LastIndexByte(name, '_')
	if end < 0 || !suffixes[name[end:]] {
		return nil
	}
	return fs.byName[name[:end]]
}

// describeFor adds the metadata for the tenant of a series, if the series belongs to a family.
func (fs *families) describeFor(layout *wire.Layout, metric, tenant string) error {
	f := fs.find(metric)
	if f == nil {
		return nil
	}
	return f.describe(layout, tenant)
}

// finish adds the metadata of the families that no sample has followed.
func (fs *families) finish(layout *wire.Layout) error {
	for _, f := range fs.inOrder {
		if err := f.describe(layout, f.tenant); err != nil {
			return err
		}
	}
	return nil
}

// describe adds the metadata for a tenant, unless the previous call did.
func (f *family) describe(layout *wire.Layout, tenant string) error {
	if f.isDescribed && tenant == f.tenant {
		return nil
	}
	f.isDescribed = true
	f.tenant = strings.Clone(tenant) // a substring would keep all labels of the series in memory
	return layout.Describe(tenant, f.name, string(f.kind), f.help, f.unit)
}
