package torn

import (
	"bytes"
	"compress/gzip"
	"encoding/gob"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/muster-metrics/muster/tsdb/durable"
)

// seriesName is the file that lists the series of a head whose logs were replaced. The new WAL cannot
// keep them, because replay drops series without samples.
const seriesName = "salvaged-series.gz"

// SaveSeries durably adds series, given by their encoded labels, to the list in dir.
func SaveSeries(dir string, series [][]byte) error {
	if len(series) == 0 {
		return nil
	}
	all, _ := LoadSeries(dir) // a damaged list is replaced
	all = append(all, series...)
	slices.SortFunc(all, bytes.Compare)
	var content bytes.Buffer
	w := gzip.NewWriter(&content)
	enc := gob.NewEncoder(w)
	for _, labels := range slices.CompactFunc(all, bytes.Equal) {
		if err := enc.Encode(labels); err != nil {
			return fmt.Errorf("encode %s: %w", seriesName, err)
		}
	}
	if err := w.Close(); err != nil {
		return fmt.Errorf("encode %s: %w", seriesName, err)
	}
	return durable.WriteFile(filepath.Join(dir, seriesName), content.Bytes())
}

// LoadSeries returns the list of series in dir, or nil if it is missing or damaged.
func LoadSeries(dir string) (series [][]byte, err error) {
	f, err := os.Open(filepath.Join(dir, seriesName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	defer f.Close()
	r, err := gzip.NewReader(f)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", f.Name(), err)
	}
	for dec := gob.NewDecoder(r); ; {
		var labels []byte
		if err := dec.Decode(&labels); errors.Is(err, io.EOF) {
			return series, nil
		} else if err != nil {
			return nil, fmt.Errorf("read %s: %w", f.Name(), err)
		}
		series = append(series, labels)
	}
}

// ForgetSeries removes the list of series from dir.
func ForgetSeries(dir string) error { return os.RemoveAll(filepath.Join(dir, seriesName)) }

// HasSeries reports whether dir may have a list of series.
func HasSeries(dir string) bool { return Marker(seriesName).IsSet(dir) }
