package holdings

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"
	"github.com/oklog/ulid/v2"

	"github.com/muster-metrics/muster/proto/clusterpb"
	"github.com/muster-metrics/muster/ring"
	"github.com/muster-metrics/muster/ship/catalogue"
	"github.com/muster-metrics/muster/tsdb/durable"
)

const (
	// maxUploaders limits the record to about 250 KiB. Queries read the blocks of older processes from the bucket.
	maxUploaders = 4096
	// maxLeadMs is how far the time in an ID may be ahead of a clock that has gone back.
	maxLeadMs = 1000
	// handoverMs covers the clock offset of another instance, and the time until it notices a take-over.
	handoverMs = 60_000
)

// uploaderList is the form of uploaders in their file and in messages.
type uploaderList struct {
	Tagged []catalogue.Uploader `json:"tagged,omitempty"`
	// Untagged is the period in which members created IDs without a tag, and no other instance is known to have done so.
	Untagged ring.Period `json:"untagged,omitzero"`
}

func (l uploaderList) digest() uint64 { return xxhash.Sum64(fmt.Append(nil, l)) }

// uploaders records the block IDs that members have created. It has its own file.
type uploaders struct {
	path    string
	log     *slog.Logger
	created chan struct{} // signals a change of own

	mu       sync.RWMutex // never held while waiting for the disk
	own      catalogue.Uploader
	byTag    map[uint32]catalogue.Uploader
	untagged ring.Period

	saving  sync.Mutex
	saved   uint64 // digest of the file
	failing bool
}

func openUploaders(path string, log *slog.Logger) *uploaders {
	s := &uploaders{path: path, log: log, created: make(chan struct{}, 1), byTag: map[uint32]catalogue.Uploader{}}
	var saved uploaderList
	if err := durable.ReadJSON(path, &saved); err == nil {
		s.merge(saved)
	} else if !errors.Is(err, fs.ErrNotExist) {
		log.Warn("invalid record of uploaders, queries may read more blocks from the bucket", "file", path, "err", err)
	}
	return s
}

// newID returns a block ID that no earlier copy of the record includes.
func (s *uploaders) newID(now time.Time) ulid.ULID {
	own := s.advance(now.UnixMilli())
	s.merge(uploaderList{Tagged: []catalogue.Uploader{own}})
	select {
	case s.created <- struct{}{}:
	default:
	}
	s.save()
	return own.LastID()
}

// advance raises this process' serial number. The process chooses a tag for its first ID, and after its clock has
// gone back.
func (s *uploaders) advance(nowMs int64) catalogue.Uploader {
	s.mu.Lock()
	defer s.mu.Unlock()
	serial := catalogue.SerialAt(nowMs) + rand.Int64N(128) // only separates processes with equal tags
	if s.own.Tag == 0 || s.own.Period().End > nowMs+maxLeadMs {
		s.own = catalogue.Uploader{First: serial}
		for s.own.Tag == 0 || s.byTag[s.own.Tag].Tag != 0 {
			s.own.Tag = rand.Uint32N(catalogue.MaxTag + 1)
		}
	}
	s.own.Last = max(s.own.Last+1, serial)
	return s.own
}

// has reports whether members have created all IDs of an uploader with a tag.
func (s *uploaders) has(u catalogue.Uploader) bool {
	s.mu.RLock()
	defer s.mu.RUnlock()
	known := s.byTag[u.Tag]
	return known.First <= u.First && u.Last <= known.Last
}

func (s *uploaders) untaggedPeriod() ring.Period {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.untagged
}

// noteUntagged records that a member ran a release without tags until a time. The claim, which may be nil, shows
// until when such IDs may also be another instance's.
func (s *uploaders) noteUntagged(untilMs int64, claim *clusterpb.BucketClaim) {
	p := ring.Period{End: untilMs}
	takenMs := max(claim.GetTakenMs(), claim.GetResumedMs())
	switch {
	case claim.GetOther() != nil:
		p.Begin = untilMs + 1
	case claim.GetReplaces() != "" && takenMs != 0:
		p.Begin = takenMs + handoverMs
	}
	s.merge(uploaderList{Untagged: p})
}

// merge adds a list. The order of merges does not matter.
func (s *uploaders) merge(l uploaderList) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.untagged = ring.Period{Begin: max(s.untagged.Begin, l.Untagged.Begin), End: max(s.untagged.End, l.Untagged.End)}
	for _, u := range l.Tagged {
		known := s.byTag[u.Tag]
		if cmp.Or(cmp.Compare(u.First, known.First), cmp.Compare(u.Last, known.Last)) > 0 {
			s.byTag[u.Tag] = u
		}
	}
	if excess := len(s.byTag) - maxUploaders; excess > 0 {
		for _, u := range oldestFirst(s.byTag)[:excess] {
			delete(s.byTag, u.Tag)
		}
	}
}

func oldestFirst(byTag map[uint32]catalogue.Uploader) []catalogue.Uploader {
	return slices.SortedFunc(maps.Values(byTag), func(a, b catalogue.Uploader) int {
		return cmp.Or(cmp.Compare(a.Last, b.Last), cmp.Compare(a.Tag, b.Tag))
	})
}

func (s *uploaders) list() uploaderList {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return uploaderList{Tagged: oldestFirst(s.byTag), Untagged: s.untagged}
}

// listOwn returns a list with only this process.
func (s *uploaders) listOwn() uploaderList {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return uploaderList{Tagged: []catalogue.Uploader{s.own}}
}

// save writes the file if it is out of date. A failure does not stop uploads, which may free the space to save.
func (s *uploaders) save() {
	s.saving.Lock()
	defer s.saving.Unlock()
	l := s.list()
	digest := l.digest()
	if digest == s.saved {
		return
	}
	err := durable.WriteJSON(s.path, l)
	if err == nil {
		s.saved = digest
	} else if !s.failing {
		s.log.Warn("failed to save the record of uploaders, retrying", "err", err)
	}
	s.failing = err != nil
}
