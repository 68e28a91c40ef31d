// Package muster holds the repository-wide tests. The programs are in cmd.
package muster
