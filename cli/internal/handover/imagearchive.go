package handover

import (
	"archive/tar"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path"
)

// maxManifest limits the size of an archive's manifest.json, in bytes.
const maxManifest = 4 << 20

// nameImage copies the archive of an image that was saved by its ID, and gives the image a name, which a
// push requires. Tagging it in Docker would change what the user's other projects see.
//
// Every version of Docker writes manifest.json, with the one platform that it runs. The OCI index of newer
// versions may list platforms whose blobs are missing, and is dropped.
func nameImage(to io.Writer, from io.Reader) error {
	in := tar.NewReader(from)
	out := tar.NewWriter(to)
	named := false
	for {
		h, err := in.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return err
		}

		switch path.Clean(h.Name) {
		case "index.json":
		case "manifest.json":
			named = true
			err = copyManifest(out, in)
		default:
			err = copyEntry(out, h, in)
		}
		if err != nil {
			return err
		}
	}

	if !named {
		return errors.New("the archive has no manifest.json")
	}
	return out.Close()
}

func copyEntry(out *tar.Writer, h *tar.Header, content io.Reader) error {
	if err := out.WriteHeader(h); err != nil {
		return err
	}
	_, err := io.Copy(out, content)
	return err
}

func copyManifest(out *tar.Writer, in io.Reader) error {
	var list []struct {
		Config           string
		RepoTags, Layers []string
	}
	if err := json.NewDecoder(io.LimitReader(in, maxManifest)).Decode(&list); err != nil {
		return fmt.Errorf("decode manifest.json: %w", err)
	}
	if len(list) != 1 {
		return fmt.Errorf("the archive has %d images instead of one", len(list))
	}

	list[0].RepoTags = []string{"image:latest"} // the push replaces it
	data, err := json.Marshal(list)
	if err != nil {
		return err
	}
	if err := out.WriteHeader(&tar.Header{Name: "manifest.json", Mode: 0o644, Size: int64(len(data))}); err != nil {
		return err
	}
	_, err = out.Write(data)
	return err
}
