//go:build !linux

package volumeswap

import (
	"errors"
	"io"
)

// DiskOf needs Linux.
func DiskOf(string) (Disk, error) { return Disk{}, errors.ErrUnsupported }

// Unpack needs Linux.
func Unpack(io.Reader, string, func(string)) error { return errors.ErrUnsupported }

func mkdirPrivate(string) error { return errors.ErrUnsupported }

func createHolder(string) error { return errors.ErrUnsupported }

func removeEmptyHolder(string) error { return errors.ErrUnsupported }

// SyncFileSystem needs Linux.
func SyncFileSystem(string) error { return errors.ErrUnsupported }

// CanRename needs Linux.
func CanRename(string, string) bool { return false }
