package reader

import (
	"context"
	"fmt"
	"slices"
	"unsafe"

	promtsdb "github.com/prometheus/prometheus/tsdb"
	"github.com/prometheus/prometheus/tsdb/encoding"
	"github.com/prometheus/prometheus/tsdb/index"
)

// listCost is the memory in bytes that one postings list needs in a merge.
const listCost = 160

// postings returns the series that match the read's matchers.
func (r *read) postings(ctx context.Context) (index.Postings, error) {
	ix := &fetchingIndex{IndexReader: r.index, read: r}
	if len(r.inner) == 0 {
		name, value := index.AllPostingsKey()
		return ix.Postings(ctx, name, value)
	}
	found, err := promtsdb.PostingsForMatchers(ctx, ix, r.inner...)
	if ix.err != nil {
		return nil, ix.err
	}
	return found, err
}

// fetchingIndex is the index for PostingsForMatchers. It fetches the postings before it decodes them.
type fetchingIndex struct {
	promtsdb.IndexReader
	read *read
	// scans counts the matchers that have scanned a label's values.
	scans int
	// err is the first error. A subtraction would report it only after it has returned too many series.
	err error
}

func (ix *fetchingIndex) Postings(ctx context.Context, name string, values ...string) (index.Postings, error) {
	values = slices.Sorted(slices.Values(values))
	var sections []section
	for _, s := range ix.read.index.sections[name] {
		if i, _ := slices.BinarySearch(values, view(s.least)); i < len(values) && values[i] <= view(s.greatest) {
			sections = append(sections, s)
		}
	}
	found := ix.merge(ctx, sections, func(value string) bool {
		_, wanted := slices.BinarySearch(values, value)
		return wanted
	})
	return found, ix.err
}

// exactScans is the number of scans in a lookup that are charged only for their matching values. Further scans are charged for
// all values, or a token that is bound to labels could repeat a pattern until a refusal shows that it matches hidden series.
const exactScans = 8

func (ix *fetchingIndex) PostingsForLabelMatching(ctx context.Context, name string, match func(string) bool) index.Postings {
	unmatched := 0
	found := ix.merge(ctx, ix.read.index.sections[name], func(value string) bool {
		matches := match(value)
		if !matches {
			unmatched++
		}
		return matches
	})
	if ix.scans++; ix.scans > exactScans && ix.err == nil {
		ix.err = ix.read.charge(listCost * unmatched)
	}
	return found
}

func (ix *fetchingIndex) PostingsForAllLabelValues(ctx context.Context, name string) index.Postings {
	return ix.PostingsForLabelMatching(ctx, name, func(string) bool { return true })
}

func (ix *fetchingIndex) merge(ctx context.Context, sections []section, match func(string) bool) index.Postings {
	var lists []index.Postings
	if ix.err == nil {
		_, lists, ix.err = ix.read.lists(ctx, sections, match)
	}
	return index.Merge(ctx, lists...)
}

// view returns a string that is valid while the bytes' file is acquired.
func view(b []byte) string { return unsafe.String(unsafe.SliceData(b), len(b)) }

// scan returns the matching values of a section, and the offsets of their postings. The values are views.
func (ix *blockIndex) scan(s section, match func(string) bool) (values []string, offsets []int) {
	entries := encoding.Decbuf{B: ix.file.data[s.offset:]} // findSections has decoded them without an error
	for range s.entries {
		entries.Uvarint()      // number of strings
		entries.UvarintBytes() // label name
		value := view(entries.UvarintBytes())
		offset := entries.Uvarint()
		if match(value) {
			values = append(values, value)
			offsets = append(offsets, offset)
		}
	}
	return values, offsets
}

// lists returns the matching values of some sections as views, and their postings.
func (r *read) lists(ctx context.Context, sections []section, match func(string) bool) (values []string, lists []index.Postings, _ error) {
	var offsets []int
	for _, s := range sections {
		if err := ctx.Err(); err != nil {
			return nil, nil, err
		}
		matching, at := r.index.scan(s, match)
		if err := r.charge(listCost * len(at)); err != nil {
			return nil, nil, err
		}
		values = append(values, matching...)
		offsets = append(offsets, at...)
		r.Progress(false)
	}
	if err := r.fetchRecords(ctx, r.index.file, tableFraming, offsets); err != nil {
		return nil, nil, err
	}
	for _, at := range offsets {
		_, list, err := index.DecodePostingsRaw(encoding.NewDecbufAt(r.index.file, at, castagnoli))
		if err != nil {
			return nil, nil, fmt.Errorf("index: postings at offset %d: %w", at, err)
		}
		lists = append(lists, list)
	}
	return values, lists, nil
}
