package export

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/cmd/muster/cli/remote"
)

// The errors of a comparison with the tenant of Options.CompareWith.
var (
	ErrNotExported = errors.New("the tenants cannot be compared, because samples are hidden or were skipped")
	ErrLacking     = errors.New("the compared tenant lacks samples")
	ErrOtherValues = errors.New("the compared tenant has all timestamps, but other values")
)

// compare returns an error unless another tenant returns every sample of the directory. It may have further samples.
func (x *exporter) compare(ctx context.Context) error {
	if x.mayHide || len(x.progress.result().Skipped) > 0 {
		return ErrNotExported
	}
	x.CompareWith.TenantLabel = remote.LabelOmitted
	x.readers = x.newReaders(x.CompareWith)
	var d difference
	for _, p := range x.progress.Parts {
		if p.Block.IsZero() {
			continue
		}
		if err := x.read(ctx, nil, p.StartMs, *p.LastMs); err != nil {
			return fmt.Errorf("read the compared tenant: %w", err)
		}
		if err := d.add(ctx, x.block(ctx, p.Block), x.spooled); err != nil {
			return err
		}
		x.notePart("compared", p)
	}
	const text = "%w: %d of the %d in %s, such as %s"
	switch total := x.progress.result().Samples; {
	case d.missing > 0:
		return fmt.Errorf(text, ErrLacking, d.missing, total, x.Dir, d.example)
	case d.changed > 0:
		return fmt.Errorf(text, ErrOtherValues, d.changed, total, x.Dir, d.example)
	}
	return nil
}
