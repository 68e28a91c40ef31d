package oslimit

import "syscall"

// DiskErrors are the errors of a failed, corrupted or read-only file system.
var DiskErrors = []syscall.Errno{syscall.EROFS, syscall.EIO, syscall.EUCLEAN}
