// Package docs embeds the manual, which package manual serves.
package docs

import "embed"

// Files holds the manual's pages, and the files that they link to.
//
//go:embed *.md commands decisions examples monitoring images/*.svg
var Files embed.FS
