// Package read implements the Read service, through which members read each other's stores, and its
// clients. Queries use a Client; repairs and uploads use SelectRemote.
//
// Series travel in label order, with their chunks as stored. A response ends with its provenance: the
// stores that were read, and the time ranges in which they may have lost samples. A response without
// it is incomplete.
//
// In a fold, members evaluate the series on which they agree, and only the others travel (share.go).
package read
