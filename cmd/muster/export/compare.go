package export

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-metrics/muster/cmd/muster/remote"
)

// ErrDiffers indicates that the tenant of Options.CompareWith does not have all samples of the directory.
var ErrDiffers = errors.New("the comparison has failed")

// compare returns an error unless another tenant returns every sample of the directory. It may have further samples.
func (x *exporter) compare(ctx context.Context) error {
	x.CompareWith.TenantLabel = remote.LabelOmitted
	x.readers = x.newReaders(x.CompareWith)
	var d difference
	for _, p := range x.progress.Parts {
		if p.Block.IsZero() {
			continue
		}
		if err := x.read(ctx, nil, p.StartMs, *p.LastMs); err != nil {
			return fmt.Errorf("read the other tenant: %w", err)
		}
		if err := d.add(ctx, x.block(ctx, p.Block), x.spooled); err != nil {
			return err
		}
		x.notePart("compared", p)
	}
	if d.isEmpty() {
		return nil
	}
	return fmt.Errorf("%w: of the %d samples in %s, the other tenant lacks %d and has another value for %d, such as %s",
		ErrDiffers, x.progress.result().Samples, x.Dir, d.missing, d.changed, d.example)
}
