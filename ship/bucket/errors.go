package bucket

import (
	"fmt"
	"regexp"
)

// The providers have no common types for these errors.
var (
	archived = regexp.MustCompile(`(?i)InvalidObjectState|BlobArchived|BlobBeingRehydrated|NotRestored|object's storage class|current state of the object`)
	denied   = regexp.MustCompile(`(?i)access ?denied|forbidden|\bKMS\b|permission ?denied|is a directory|Error 403|` +
		`Authorization(\w+Mismatch|Failure)|InsufficientAccountPermissions|BlobUsesCustomerSpecifiedEncryption|KeyVault\w+NotFound`)
	// These errors pass, although their texts may mention KMS or a quota.
	throttled = regexp.MustCompile(`(?i)throttl(ing|ed)|slow ?down|too ?many ?requests|rate ?limit|(exceeded the|request) rate|rate exceeded|ServerBusy|Error 429`)
	outage    = regexp.MustCompile(`(?i)KMSInternal|DependencyTimeout|KeyUnavailable|Service ?Unavailable|InternalError`)
	full      = regexp.MustCompile(`(?i)quota|storage ?full|insufficient ?storage|no space left|cap.exceeded|minimum free (drive|disk)`)
)

// objectName matches paths and URLs, in which the name of a tenant or bucket could pass for an error code.
var objectName = regexp.MustCompile(`[^\s<>"]+/[^\s<>"]+`)

func matches(kind *regexp.Regexp, err error) bool {
	return err != nil && kind.MatchString(objectName.ReplaceAllString(err.Error(), ""))
}

var azureCode = regexp.MustCompile(`\nERROR CODE: (\w+)\n`)

// withAzureCodeFirst begins an error of Azure's client with its code, which the status would otherwise cut off.
func withAzureCodeFirst(err error) error {
	if err == nil {
		return nil
	}
	if m := azureCode.FindStringSubmatch(err.Error()); m != nil {
		return fmt.Errorf("%s: %w", m[1], err)
	}
	return err
}

// IsArchived reports whether a read has failed because the object is in an archive class.
func IsArchived(err error) bool { return matches(archived, err) }

// IsUnreadable reports whether a read has failed for a lasting reason that may concern only this object.
func IsUnreadable(err error) bool { return IsArchived(err) || IsDenied(err) }

// IsDenied reports whether a request lacks a permission or a usable encryption key.
func IsDenied(err error) bool {
	return matches(denied, err) && !matches(throttled, err) && !matches(outage, err) && !matches(full, err)
}

// IsFull reports whether a write has failed because the bucket has no space left.
func IsFull(err error) bool { return matches(full, err) && !matches(throttled, err) }
