package consensus

import (
	"errors"
	"os"
	"testing"
)

func TestTheBallastIsDeletedOnAFullDiskAndMadeAgain(t *testing.T) {
	room := int64(1 << 30)
	d := NewDisk(t.TempDir(), 1<<20)
	d.FreeBytes = func(string) (int64, error) { return room - (d.BallastBytes - d.Missing()), nil }
	has := func() bool { _, err := os.Stat(d.Path()); return err == nil }
	if err := d.Tend(); err != nil || !has() || d.Full() {
		t.Fatalf("with room: %v, ballast %t, full %t", err, has(), d.Full())
	}
	if st, err := os.Stat(d.Path()); err != nil || st.Size() != d.BallastBytes || st.Mode().Perm() != 0o600 {
		t.Errorf("ballast %v, %v", st, err)
	}
	room = 1<<20 + lowBytes - 1
	if !d.Full() {
		t.Error("the disk is not full")
	}
	if err := d.Tend(); err == nil || has() || !d.Full() {
		t.Errorf("full: %v, ballast %t, full %t", err, has(), d.Full())
	}
	room = 1<<20 + TightBytes - 1
	if err := d.Tend(); err != nil || has() {
		t.Errorf("a little room: %v, ballast %t", err, has())
	}
	room = 1<<20 + TightBytes
	if err := d.Tend(); err != nil || !has() {
		t.Errorf("room again: %v, ballast %t", err, has())
	}
	d.FreeBytes = func(string) (int64, error) { return 0, errors.New("no answer") }
	if d.Full() {
		t.Error("a disk that cannot be asked is full")
	}
}
