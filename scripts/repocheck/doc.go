// Package repocheck tests the repository itself: import layers, size limits, comments and links.
package repocheck
