package admin

import (
	"io"
	"net/http"
	"time"

	"github.com/muster-metrics/muster/ship/importer"
	"github.com/muster-metrics/muster/ship/layout"
)

// ImportBlockRoute receives a block of any size.
const ImportBlockRoute = "POST /api/v1/imports/{id}/blocks"

// UndoImportRoute undoes an import.
const UndoImportRoute = "POST /api/v1/imports/{id}/runs/{number}/undo"

// ImportListing describes a tenant after a new listing of the bucket. Times are Unix milliseconds.
type ImportListing struct {
	Target   layout.ImportTarget `json:"target"`
	ListedMs int64               `json:"listed_ms"`
	// ExpiredMs is the time by which a block must end to be past the bucket retention, or 0.
	ExpiredMs int64 `json:"expired_ms"`
	// Present is the result of importer.Importer.Present.
	Present map[string][2]int64 `json:"present"`
	// UndoableKeys is the result of importer.Importer.Undoable.
	UndoableKeys map[string]uint64 `json:"undoable_keys,omitempty"`
	// FirstImports is the result of importer.Importer.FirstImports.
	FirstImports map[string]uint64 `json:"first_imports,omitempty"`
	// Losses holds the tenant's damaged blocks, and the missing blocks that are neither withdrawn nor being restored.
	Losses []LostBlock `json:"losses,omitempty"`
	// Deletions are at least as recent as Target.
	Deletions layout.Deletions `json:"deletions,omitempty"`
	// Expiring is the result of layout.ExpiringOf.
	Expiring layout.Deletions `json:"expiring,omitempty"`
	// Undoable is always true. It is a remnant for 0.9.0, whose command otherwise does not number its imports.
	Undoable bool `json:"undoable,omitzero"`
}

// StartedImport is the response to the start of an import.
type StartedImport struct {
	Number uint64 `json:"number"`
}

// Imports lists imports by tenant and number.
type Imports struct {
	Imports []Import `json:"imports"`
}

// Import is an entry of Imports.
type Import struct {
	importer.Import
	// By is the actor of the import's event, as long as that is kept.
	By string `json:"by,omitempty"`
}

// UndoneImport is the response to an undo.
type UndoneImport struct {
	Tenant string `json:"tenant"`
	Number uint64 `json:"number"`
	DryRun bool   `json:"dry_run"`
	Marked int    `json:"marked_blocks"`
}

// ImportedBlock is the response to the upload of a block.
type ImportedBlock struct {
	ID string `json:"id"`
}

// ImportProgress reports whether the members can query a tenant's imported blocks.
type ImportProgress struct {
	// Waiting is the reason why a member cannot query them yet, or "".
	Waiting string `json:"waiting"`
	// Warnings describe obstacles that waiting does not remove.
	Warnings []string `json:"warnings,omitempty"`
}

// Conflict returns a 409 error with a next step.
func Conflict(message, next string) error {
	return &problem{code: http.StatusConflict, Message: message, Next: next}
}

// IsDryRun parses the `dry_run` parameter.
func IsDryRun(r *http.Request) (bool, error) { return isDryRun(r) }

// streamedBody replaces the timeout of a request's body with a timeout for each read.
type streamedBody struct {
	io.ReadCloser
	conn *http.ResponseController
}

func (b streamedBody) Read(p []byte) (int, error) {
	_ = b.conn.SetReadDeadline(time.Now().Add(time.Minute)) // fails without a real connection, as in tests
	n, err := b.ReadCloser.Read(p)
	if err == nil || err == io.EOF {
		_ = b.conn.SetReadDeadline(time.Time{})
	}
	return n, err
}
