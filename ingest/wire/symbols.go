package wire

// symbols is the symbol table of a remote write 2.0 request. It keeps offsets into the body,
// so that no string is copied before a series needs it.
type symbols struct {
	body  []byte
	at    []uint32 // offset of each symbol's length prefix in body
	ascii bool     // whether all symbols are ASCII
}

// keptSymbols is the largest symbol table capacity that a batch keeps for reuse.
const keptSymbols = 1 << 16

func (s *symbols) kept() []uint32 {
	if cap(s.at) > keptSymbols {
		return nil
	}
	return s.at[:0]
}

// add adds the symbol whose length prefix is at the given offset in the body.
func (s *symbols) add(at int) error {
	s.at = append(s.at, uint32(at))
	text := s.get(uint32(len(s.at) - 1))
	if len(s.at) == 1 && len(text) > 0 {
		return malformed(at, "the first symbol is not the empty string")
	}
	s.ascii = s.ascii && ascii(text)
	return nil
}

// get returns the string at index ref of the symbol table. The index must be in range.
func (s *symbols) get(ref uint32) []byte {
	b := s.body[s.at[ref]:]
	if n := b[0]; n < 0x80 {
		return b[1 : 1+n : 1+n]
	}
	f := fields{b: b} // parsing cannot fail, because the symbol was already parsed when the table was built
	text, _ := f.span()
	return text
}
