package reader

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"
	"golang.org/x/sys/unix"
)

const (
	pageBytes = 16 << 10
	// maxGapPages is the number of unneeded pages that cost less than another request.
	maxGapPages = 16
	// maxRequestPages divides a long range among parallel requests.
	maxRequestPages = 512
	// requestsPerFetch leaves some of maxRequests to other reads.
	requestsPerFetch = 8
	// usualRecordBytes is fetched for a record whose length is not known yet.
	usualRecordBytes = 1 << 10
	// maxObjectBytes is far above the largest index that Prometheus writes.
	maxObjectBytes = 1 << 38
	// filePattern names a copy during the moment between its creation and its removal.
	filePattern = "bucket-*.cache"
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// file is the sparse copy of an object. It is written with system calls and read through a memory map, because a
// write to a map on a full disk would crash the process. A fetched page never changes.
type file struct {
	fileKey

	opening *semaphore.Weighted // guards the first assignment of the next four fields
	local   *os.File
	data    []byte
	pages   []atomic.Uint64 // one bit for each fetched page
	index   *blockIndex     // nil for a chunk file

	fetching *semaphore.Weighted // held while pages are written

	// Cache.mu guards the remaining fields.
	users int
	used  Usage
	rank  time.Time // files with earlier times are evicted first
}

// Len implements index.ByteSlice.
func (f *file) Len() int { return len(f.data) }

// Range implements index.ByteSlice.
func (f *file) Range(start, end int) []byte { return f.data[start:end] }

func (f *file) has(page int) bool { return f.pages[page/64].Load()&(1<<(page%64)) != 0 }

func (f *file) create(dir string, size int64) error {
	local, err := os.CreateTemp(dir, filePattern)
	if err != nil {
		return err
	}
	err = os.Remove(local.Name())
	if err == nil {
		err = local.Truncate(size)
	}
	if err == nil {
		f.data, err = unix.Mmap(int(local.Fd()), 0, int(size), unix.PROT_READ, unix.MAP_SHARED)
	}
	if err != nil {
		return errors.Join(err, local.Close())
	}
	_ = unix.Madvise(f.data, unix.MADV_RANDOM) // readahead would fill the page cache with the file's holes
	f.local = local
	f.pages = make([]atomic.Uint64, size/pageBytes/64+1)
	return nil
}

func (f *file) close() {
	if f.local != nil {
		_ = unix.Munmap(f.data) // it fails only for an invalid mapping
		_ = f.local.Close()
	}
}

// open creates an acquired file's copy, unless it exists. If the size is 0, it asks the bucket. The caller holds
// f.opening.
func (r *read) open(ctx context.Context, f *file, size int64) error {
	if f.local != nil {
		return nil
	}
	if size == 0 {
		err := r.request(ctx, f.name, func() error {
			attrs, err := r.cache.cfg.Bucket.Attributes(ctx, f.object())
			size = attrs.Size
			return err
		})
		if err != nil {
			return err
		}
	}
	if size <= 0 || size > maxObjectBytes {
		return fmt.Errorf("%s has %d bytes", f.name, size)
	}
	if err := r.cache.reserve(ctx, f, Usage{Files: 1}); err != nil {
		return externalError{err}
	}
	return external(f.create(r.cache.cfg.Dir, size))
}

// request runs a request for one of the block's objects.
func (r *read) request(ctx context.Context, name string, send func() error) error {
	c := r.cache
	if err := c.requests.Acquire(ctx, 1); err != nil {
		return externalError{err}
	}
	defer c.requests.Release(1)
	c.sent.Inc()
	switch err := send(); {
	case err == nil:
		r.Progress(true)
		return nil
	case c.cfg.Bucket.IsObjNotFoundErr(err):
		return fmt.Errorf("%s %w", name, ErrMissing)
	default:
		return externalError{requestError{fmt.Errorf("fetch %s: %w", name, err)}}
	}
}

// span is a range of bytes or pages with an exclusive end.
type span struct{ from, to int }

// missing returns the ranges of pages to request for ranges of bytes, which are sorted by their start.
func (f *file) missing(wanted []span, maxGap int) (runs []span) {
	page := 0
	for _, s := range wanted {
		for page = max(page, s.from/pageBytes); page*pageBytes < min(s.to, len(f.data)); page++ {
			switch last := len(runs) - 1; {
			case f.has(page):
			case last >= 0 && page-runs[last].to <= maxGap && page-runs[last].from < maxRequestPages:
				runs[last].to = page + 1
			default:
				runs = append(runs, span{page, page + 1})
			}
		}
	}
	return runs
}

// fetch makes ranges of bytes readable, as far as they are within the file. It sorts the ranges.
func (r *read) fetch(ctx context.Context, f *file, wanted ...span) error {
	slices.SortFunc(wanted, func(a, b span) int { return cmp.Compare(a.from, b.from) })
	maxGap := maxGapPages
	if r.overflowed {
		maxGap = 0
	}
	if len(f.missing(wanted, maxGap)) == 0 {
		return nil
	}
	if err := f.fetching.Acquire(ctx, 1); err != nil {
		return externalError{err}
	}
	defer f.fetching.Release(1)
	runs := f.missing(wanted, maxGap)
	var reserved int64
	for _, run := range runs {
		reserved += int64(run.to-run.from) * pageBytes
	}
	if err := r.cache.reserve(ctx, f, Usage{Disk: reserved}); err != nil {
		return externalError{err}
	}
	var written atomic.Int64
	requests, inner := errgroup.WithContext(ctx)
	requests.SetLimit(requestsPerFetch)
	for _, run := range runs {
		requests.Go(func() error {
			return r.request(inner, f.name, func() error { return r.copyPages(inner, f, run, &written) })
		})
	}
	err := requests.Wait()
	r.cache.settle(f, reserved, written.Load())
	if isExternal(err) && ctx.Err() == nil {
		return cmp.Or(r.checkSize(ctx, f), err)
	}
	return err
}

// checkSize returns an error if an object is truncated, which a failed request does not tell from a broken connection.
func (r *read) checkSize(ctx context.Context, f *file) error {
	if attrs, err := r.cache.cfg.Bucket.Attributes(ctx, f.object()); err == nil && attrs.Size < int64(len(f.data)) {
		return fmt.Errorf("%s has %d bytes instead of %d", f.name, attrs.Size, len(f.data))
	}
	return nil
}

func (r *read) copyPages(ctx context.Context, f *file, pages span, written *atomic.Int64) error {
	from, to := pages.from*pageBytes, min(pages.to*pageBytes, len(f.data))
	body, err := r.cache.cfg.Bucket.GetRange(ctx, f.object(), int64(from), int64(to-from))
	if err != nil {
		return err
	}
	defer body.Close()
	buf := make([]byte, min(pageBytes, to-from))
	for page := pages.from; page < pages.to; page++ {
		n, err := io.ReadFull(body, buf[:min(pageBytes, to-page*pageBytes)])
		if err != nil {
			return err
		}
		r.cache.receivedBytes.Add(float64(n))
		r.Progress(true)
		if f.has(page) {
			continue
		}
		if _, err := f.local.WriteAt(buf[:n], int64(page)*pageBytes); err != nil {
			return err
		}
		f.pages[page/64].Or(1 << (page % 64))
		written.Add(pageBytes)
	}
	return nil
}

// A framing returns the size of a record's length field, and the number of bytes between that field and the checksum.
// The size is not positive if the field is invalid.
type framing func(record []byte) (header int, length uint64)

func tableFraming(record []byte) (int, uint64) { return 4, uint64(binary.BigEndian.Uint32(record)) }

func seriesFraming(record []byte) (int, uint64) {
	length, header := binary.Uvarint(record[:binary.MaxVarintLen32])
	return header, length
}

func chunkFraming(record []byte) (int, uint64) {
	header, length := seriesFraming(record)
	return header, length + 1 // the length excludes the encoding
}

// fetchRecords makes the records at the given offsets readable, and checks that they are within the file.
func (r *read) fetchRecords(ctx context.Context, f *file, frame framing, offsets []int) error {
	wanted := make([]span, len(offsets))
	for i, at := range offsets {
		if at < 0 || at > len(f.data)-binary.MaxVarintLen32 {
			return fmt.Errorf("%s ends before offset %d", f.name, at)
		}
		wanted[i] = span{at, at + usualRecordBytes}
	}
	if err := r.fetch(ctx, f, wanted...); err != nil {
		return err
	}
	for i, s := range wanted {
		header, length := frame(f.data[s.from:])
		wanted[i].to = s.from + header + int(length) + crc32.Size
		if header <= 0 || wanted[i].to > len(f.data) {
			return fmt.Errorf("%s has an invalid length at offset %d", f.name, s.from)
		}
	}
	return r.fetch(ctx, f, wanted...)
}
