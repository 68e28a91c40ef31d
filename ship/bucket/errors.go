package bucket

import (
	"regexp"
)

// The providers have no common types for these errors.
var (
	archived = regexp.MustCompile(`(?i)InvalidObjectState|BlobArchived|BlobBeingRehydrated|NotRestored|object's storage class|current state of the object`)
	denied   = regexp.MustCompile(`(?i)access ?denied|forbidden|\bKMS\b|permission denied|is a directory`)
	full     = regexp.MustCompile(`(?i)quota|storage ?full|insufficient ?storage|no space left|cap.exceeded|minimum free (drive|disk)`)
)

// IsArchived reports whether a read has failed because the object is in an archive class.
func IsArchived(err error) bool { return err != nil && archived.MatchString(err.Error()) }

// IsUnreadable reports whether a read has failed for a lasting reason that may concern only this object.
func IsUnreadable(err error) bool {
	return err != nil && (IsArchived(err) || denied.MatchString(err.Error()))
}

// IsFull reports whether a write has failed because the bucket has no space left.
func IsFull(err error) bool { return err != nil && full.MatchString(err.Error()) }
