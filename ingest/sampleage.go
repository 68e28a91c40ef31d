package ingest

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/muster-metrics/muster/ingest/view"
)

var errSampleAgeUnconfirmed = errors.New("the cluster has not confirmed the larger sample age yet")

// acceptLate makes sure, before a write is acknowledged, that the cluster's maximum sample age
// includes the write's oldest sample. Otherwise a query result could be reported as complete
// without that sample. The oldest argument is that sample's timestamp, or 0 if no sample is late.
// After an error the sender keeps the samples and retries.
func (i *Ingester) acceptLate(ctx context.Context, oldest int64) error {
	v := i.fence.Latest()
	if oldest == 0 || v.MaxSampleAge == nil {
		return nil
	}
	now := v.Now(i.cfg.Now())
	age := now.Sub(time.UnixMilli(oldest))
	if v.MaxSampleAge(now) >= age {
		select {
		case i.renewals <- age:
		default: // a renewal is already pending
		}
		return nil
	}
	hours := int64((age + time.Hour - 1) / time.Hour)
	err := once(ctx, &i.ageRequests, strconv.FormatInt(hours, 10), func() error { return i.acceptAge(i.life, time.Duration(hours)*time.Hour) })
	if err != nil {
		return fmt.Errorf("samples are up to %dh old, and queries do not cover samples that arrive so late yet: %w", hours, err)
	}
	return nil
}

// acceptAge asks the cluster to accept older samples, and waits until this node's view includes the
// change.
func (i *Ingester) acceptAge(ctx context.Context, age time.Duration) error {
	if i.cfg.AcceptSampleAge == nil {
		return errSampleAgeUnconfirmed
	}
	ctx, cancel := context.WithTimeout(ctx, i.cfg.CommitTimeout)
	defer cancel()
	if err := i.cfg.AcceptSampleAge(ctx, age); err != nil {
		return err
	}
	if !i.fence.Await(ctx, i.cfg.CommitTimeout, func(v *view.View) bool { return v.MaxSampleAge != nil && v.MaxSampleAge(v.Now(i.cfg.Now())) >= age }) {
		return errSampleAgeUnconfirmed
	}
	return nil
}
