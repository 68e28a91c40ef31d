package tenancy

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestTheWriterLogIsBoundedAndExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log WriterLog
		has := func(n int, wantComplete bool) {
			t.Helper()
			all, complete := log.Current()
			require.Len(t, all, n)
			require.Equal(t, wantComplete, complete)
		}
		for i := range 2 * maxWriters {
			log.Note(Writer{Tenant: strconv.Itoa(i % maxWriters)})
		}
		has(maxWriters, true)
		log.Note(Writer{Tenant: "another"})
		has(maxWriters, false)
		time.Sleep(WriterAge + time.Second)
		has(0, true)
		log.Note(Writer{Tenant: "another"})
		has(1, true)
	})
}
