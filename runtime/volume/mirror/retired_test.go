package mirror

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

func TestRetiredImageIsReadUntilDeleted(t *testing.T) {
	t.Parallel()
	dir := Dir(t.TempDir())
	if _, err := OpenRetired(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("got %v without an image, want ErrNotExist", err)
	}

	if err := os.WriteFile(dir.path(ImageFile), []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	image, err := OpenRetired(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = image.Close() }()

	got := make([]byte, image.Size())
	if _, err := image.ReadAt(got, 0); err != nil || string(got) != "content" {
		t.Errorf("got %q, %v, want the image's content", got, err)
	}

	if err := os.Remove(dir.path(ImageFile)); err != nil {
		t.Fatal(err)
	}
	if _, err := image.ReadAt(got, 0); err == nil {
		t.Error("a read of the deleted image succeeded")
	}
}

func TestRetiredImageWithRevertMarkIsRefused(t *testing.T) {
	t.Parallel()
	dir := Dir(t.TempDir())
	if err := os.WriteFile(dir.path(ImageFile), []byte("content"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := writeMeta(dir, Meta{Reverting: []string{"target", "before"}}); err != nil {
		t.Fatal(err)
	}

	if _, err := OpenRetired(dir); err == nil {
		t.Error("an image with a mixture of two states was opened")
	}
}
