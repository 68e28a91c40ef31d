package remoteread

import (
	"encoding/binary"
	"slices"

	"github.com/golang/snappy"

	"github.com/muster-metrics/muster/tsdb/budget"
)

// pageBytes is the size of a page before compression. Snappy compresses blocks of this size
// independently, so compressing each page on its own costs no space.
const pageBytes = 64 << 10

// body holds an encoded response as a list of pages, so that it grows without being copied.
//
// A Snappy block is its decompressed length followed by elements that refer only to earlier bytes.
// The elements of separately compressed pages can therefore be concatenated into one block, and the
// uncompressed response is never in memory as a whole.
type body struct {
	account    *budget.Account
	compressed bool

	pages   [][]byte
	size    int64  // total size of the pages in bytes
	charged int64  // bytes of the pages that are in the heap rather than in the account's spill file
	written int64  // bytes written, before compression
	pending []byte // written bytes that do not fill a page yet
	scratch []byte // output buffer for Snappy
	err     error  // first error; later writes are ignored
}

func (b *body) write(p []byte) {
	b.written += int64(len(p))
	for len(p) > 0 && b.err == nil {
		n := min(len(p), pageBytes-len(b.pending))
		if b.pending, p = append(b.pending, p[:n]...), p[n:]; len(b.pending) == pageBytes {
			b.flush()
		}
	}
}

// flush turns the pending bytes into a page.
func (b *body) flush() {
	if len(b.pending) > 0 {
		b.pages, b.pending = append(b.pages, b.newPage(b.pending)), b.pending[:0]
	}
}

// reserve adds an empty page for a length prefix that is not known yet, and returns its index.
func (b *body) reserve() int {
	b.flush()
	b.pages = append(b.pages, nil)
	return len(b.pages) - 1
}

// fill sets the content of a reserved page.
func (b *body) fill(index int, p []byte) {
	b.written += int64(len(p))
	b.pages[index] = b.newPage(p)
}

func (b *body) newPage(p []byte) []byte {
	if b.compressed {
		b.scratch = snappy.Encode(b.scratch[:cap(b.scratch)], p)
		_, n := binary.Uvarint(b.scratch)
		p = b.scratch[n:]
	}
	if b.err != nil {
		return nil
	}
	b.size += int64(len(p))
	if b.account.ShouldSpill(len(p)) {
		if page := b.account.Spill(p); page != nil {
			return page
		}
	}
	if b.err = b.account.Charge(int64(len(p))); b.err != nil {
		return nil
	}
	b.charged += int64(len(p))
	return slices.Clone(p)
}

// prefix returns the bytes that precede the first page.
func (b *body) prefix() []byte {
	if !b.compressed {
		return nil
	}
	return binary.AppendUvarint(nil, uint64(b.written))
}
