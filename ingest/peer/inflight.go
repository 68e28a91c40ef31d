package peer

// inflight limits the number of shares per tenant that a stream has queued or sent. The peer stores
// at most maxConcurrentShares shares of a stream at a time. Without this limit, a tenant whose
// storage hangs there would soon occupy all of them and block the stream's other tenants. Excess
// shares wait here, in order. The stream's mutex guards inflight.
type inflight struct {
	count   map[string]int             // number of queued or sent shares, by tenant
	waiting map[string][]*pendingShare // shares held back because their tenant has reached maxTenantShares, by tenant
}

// maxTenantShares is the limit of in-flight shares per tenant and stream. The storage appends a
// tenant's shares sequentially, so a few shares are enough to keep it busy. With this limit, a stream
// is blocked only if the storage hangs for eight tenants at once.
const maxTenantShares = maxConcurrentShares / 8

// begin reports whether a share may be queued now. If not, it adds the share to the tenant's
// waiting list.
func (f *inflight) begin(share *pendingShare) bool {
	if f.count == nil {
		f.count, f.waiting = map[string]int{}, map[string][]*pendingShare{}
	}
	tenant := share.Share.Tenant
	if f.count[tenant] >= maxTenantShares {
		f.waiting[tenant] = append(f.waiting[tenant], share)
		return false
	}
	f.count[tenant]++
	return true
}

// end removes a completed share. It returns the tenant's next waiting share, which the caller must
// queue, or nil if there is none.
func (f *inflight) end(share *pendingShare) (next *pendingShare) {
	tenant := share.Share.Tenant
	waiting := f.waiting[tenant]
	if len(waiting) == 0 {
		if f.count[tenant]--; f.count[tenant] <= 0 {
			delete(f.count, tenant)
		}
		return nil
	}
	next, waiting[0] = waiting[0], nil
	f.setWaiting(tenant, waiting[1:])
	return next
}

// clear resets the per-tenant counts and returns the shares that were waiting.
func (f *inflight) clear() (waiting []*pendingShare) {
	for _, shares := range f.waiting {
		waiting = append(waiting, shares...)
	}
	clear(f.count)
	clear(f.waiting)
	return waiting
}

func (f *inflight) setWaiting(tenant string, shares []*pendingShare) {
	if len(shares) == 0 {
		delete(f.waiting, tenant)
		return
	}
	f.waiting[tenant] = shares
}
