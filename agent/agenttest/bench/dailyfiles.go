package main

import (
	"archive/tar"
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"

	"filippo.io/age"
	refs "github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

const (
	// toolboxImage has /busybox. By default, it prints a line and sleeps until it is terminated.
	toolboxImage = "localhost/toolbox:v1"
	// largeImage adds layers to toolboxImage.
	largeImage = "localhost/large:v1"

	// recipientWord stands for the public key of the backups in a command.
	recipientWord = "RECIPIENT"
)

// writeSharedFiles writes the archive of toolboxImage, and the key of the backups.
func (d *dailyBench) writeSharedFiles() error {
	if err := os.MkdirAll(d.dir, 0o755); err != nil {
		return err
	}

	identity, err := age.GenerateX25519Identity()
	if err != nil {
		return err
	}
	d.recipient = identity.Recipient().String()
	if err := os.WriteFile(filepath.Join(d.dir, "identity"), []byte(identity.String()), 0o600); err != nil {
		return err
	}

	d.toolbox = filepath.Join(d.dir, "toolbox.tar")
	return writeToolbox(d.toolbox, toolboxImage)
}

// writeLargeImage writes an image of 2 GB with 60 layers. Its content is new each time, so that
// neither system has any of it.
func (d *dailyBench) writeLargeImage() error {
	const (
		count         = 59
		filesPerLayer = 340
		fileSize      = 100_000
	)

	var layers []v1.Layer
	for i := range count {
		files := map[string][]byte{}
		for j := range filesPerLayer {
			content := make([]byte, fileSize)
			_, _ = rand.Read(content[:fileSize/3]) // never fails
			files[fmt.Sprintf("lib/%d/%d", i, j)] = content
		}

		layer, err := layerOf(files)
		if err != nil {
			return err
		}
		layers = append(layers, layer)
	}

	archive := filepath.Join(d.dir, "large.tar")
	if err := writeToolbox(archive, largeImage, layers...); err != nil {
		return err
	}
	return syncDisk(archive)
}

// writeToolbox writes an archive of toolboxImage with another name and more layers.
func writeToolbox(archive, name string, more ...v1.Layer) error {
	path, err := exec.LookPath("busybox")
	if err != nil {
		return err
	}
	program, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	base, err := layerOf(map[string][]byte{"busybox": program})
	if err != nil {
		return err
	}

	img, err := mutate.ConfigFile(empty.Image, &v1.ConfigFile{
		OS: "linux", Architecture: runtime.GOARCH, RootFS: v1.RootFS{Type: "layers"},
		Config: v1.Config{Cmd: []string{"/busybox", "sh", "-c", "trap exit TERM; echo started; sleep 1d & wait"}},
	})
	if err != nil {
		return err
	}
	img, err = mutate.AppendLayers(img, append([]v1.Layer{base}, more...)...)
	if err != nil {
		return err
	}
	tag, err := refs.NewTag(name)
	if err != nil {
		return err
	}
	return tarball.WriteToFile(archive, tag, img)
}

// layerOf returns an uncompressed layer, as in "docker save", with executable files.
func layerOf(files map[string][]byte) (v1.Layer, error) {
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	for name, content := range files {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(content); err != nil {
			return nil, err
		}
	}

	if err := w.Close(); err != nil {
		return nil, err
	}
	return static.NewLayer(layer.Bytes(), types.DockerUncompressedLayer), nil
}
