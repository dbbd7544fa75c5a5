//go:build kernel

package ext4

import (
	"bytes"
	"errors"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"
)

// firstFile is the inode number that mke2fs assigns after that of lost+found.
const firstFile = 12

// imageWithFile returns a file system that mke2fs has created with one file.
func imageWithFile(t testing.TB, content []byte, options ...string) []byte {
	const features = "none,ext_attr,dir_index,filetype,extent,64bit,flex_bg," +
		"sparse_super,large_file,huge_file,dir_nlink,extra_isize,metadata_csum"
	tree := t.TempDir()
	path := filepath.Join(t.TempDir(), "image")
	check(t, os.WriteFile(filepath.Join(tree, "file"), content, 0o600))

	args := []string{"-q", "-t", "ext4", "-b", "4096", "-I", "256", "-O", features, "-d", tree}
	if out, err := exec.Command("mke2fs", slices.Concat(args, options, []string{path, "512K"})...).CombinedOutput(); err != nil {
		t.Fatalf("mke2fs: %v: %s", err, out)
	}

	image, err := os.ReadFile(path)
	check(t, err)
	return image
}

func TestOtherLayoutsAreUnsupported(t *testing.T) {
	t.Parallel()
	content := []byte("content")
	device := bytes.NewReader(imageWithFile(t, content))
	files, err := scan(device, firstFile)
	check(t, err)
	if files[0] == nil || !bytes.Equal(contentOf(t, device, files[0]), content) {
		t.Errorf("got %+v in the supported layout, want the file", files[0])
	}

	for _, options := range [][]string{
		{"-b", "1024"},
		{"-I", "512"},
		{"-O", "^64bit"},
		{"-O", "^metadata_csum"},
		{"-O", "metadata_csum_seed"},
		{"-O", "meta_bg"},
		{"-O", "inline_data"},
		{"-O", "ea_inode"},
		{"-O", "encrypt"},
		{"-O", "verity"},
	} {
		if _, err := Open(bytes.NewReader(imageWithFile(t, content, options...))); !errors.Is(err, ErrUnsupported) {
			t.Errorf("%v: got %v, want ErrUnsupported", options, err)
		}
	}
}

// FuzzScan replaces the superblock, a group descriptor and an inode, and corrects their checksums.
func FuzzScan(f *testing.F) {
	original := imageWithFile(f, bytes.Repeat([]byte("content"), 1000))
	fs, err := Open(bytes.NewReader(original))
	check(f, err)
	inodeStart, err := fs.locate(firstFile)
	check(f, err)

	parts := func(image []byte) (super, descriptor, inode []byte) {
		return image[superblockStart:][:superChecksum+4], image[descriptorsStart:][:descriptorSize], image[inodeStart:][:inodeSize]
	}
	super, descriptor, inode := parts(original)
	f.Add(super, descriptor, inode, uint64(1))

	f.Fuzz(func(t *testing.T, newSuper, newDescriptor, newInode []byte, other uint64) {
		image := slices.Clone(original[:inodeStart+2*BlockSize])
		super, descriptor, inode := parts(image)
		copy(super, newSuper)
		copy(descriptor, newDescriptor)
		copy(inode, newInode)
		le.PutUint32(super[superChecksum:], ^crc32.Checksum(super[:superChecksum], castagnoli))

		device := bytes.NewReader(image)
		fs, err := Open(device)
		if err != nil {
			return
		}
		sum := fs.checksum(firstFile, inode)
		le.PutUint16(inode[inodeChecksumHigh:], uint16(sum>>16))
		le.PutUint16(inode[inodeChecksumLow:], uint16(sum))

		files, _ := scan(device, firstFile, other, firstFile) // the device may be too short
		for _, file := range files {
			if file != nil {
				checkOrdinary(t, file, fs.blocks*BlockSize)
			}
		}
	})
}

func checkOrdinary(t *testing.T, f *File, deviceSize uint64) {
	if f.Mode&unix.S_IFMT != unix.S_IFREG || f.Size < 0 || f.Links < 1 {
		t.Fatalf("%+v is not a regular file", f)
	}

	var end uint64
	for _, e := range f.Extents {
		isOnDevice := e.Physical > 0 && e.Physical+e.Length <= deviceSize
		if e.Length == 0 || e.Logical < end || !isOnDevice {
			t.Fatalf("invalid extents %+v", f.Extents)
		}
		end = e.Logical + e.Length
	}
}
