// Package shell quotes the arguments of commands that messages suggest.
package shell
