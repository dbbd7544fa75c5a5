package volumes

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"path"
	"slices"
	"strings"

	"github.com/skein-dev/skein/cli/compose"
	"github.com/skein-dev/skein/cli/internal/archive"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/project/live"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// Older releases stored the VOLUME directories of an image in the container's own file system. The
// code in this file copies such a directory into its new claim before the container is replaced.

// unsavedVolume is a VOLUME directory of a running container that is not yet stored in a claim.
type unsavedVolume struct {
	claim compose.Claim
	pod   *skeinv1.ObjectRef
}

// unsavedVolumes returns the VOLUME directories that hold the data for a claim, in containers that
// an older release started. If an interrupted apply has already filled the claim, they are still
// returned, because the containers have kept running and may have written more data.
func (v *Setup) unsavedVolumes(name string) []unsavedVolume {
	i := slices.IndexFunc(v.Manifest.Project.Claims, func(c compose.Claim) bool { return c.Name == name && c.Target != "" })
	if i < 0 || v.oneOff {
		return nil
	}
	claim := v.Manifest.Project.Claims[i]
	var out []unsavedVolume
	for _, pod := range v.Pods {
		mounted := slices.ContainsFunc(live.Mounts(&pod.Spec), func(m live.Mount) bool {
			return m.Container == claim.Container && strings.HasPrefix(claim.Target+"/", m.Target+"/")
		})
		if pod.Labels["app"] == claim.App && live.Runs(&pod, claim.Container) && !mounted && !compose.InspectedImages(pod.Annotations) {
			out = append(out, unsavedVolume{claim: claim, pod: live.PodRef(&pod)})
		}
	}
	return out
}

// errChanging reports that a directory differed between two reads.
var errChanging = errors.New("the directory is changing")

// copyAttempts is how many times a changing directory is read before apply gives up.
const copyAttempts = 3

// saveImageVolumes copies a VOLUME directory into its claim and returns the claim's node. The
// container keeps running, because stopping it would delete the files. The files may therefore
// change, so a copy is accepted only if two reads return the same contents.
func (v *Setup) saveImageVolumes(ctx context.Context, all []unsavedVolume, node string) (string, error) {
	claim := all[0].claim
	hint := fmt.Sprintf("save the directory with \"skein cp %s:%s ./saved\" and mount ./saved in its place, or "+
		"discard the data with \"skein down -p %s\"", all[0].pod.GetName(), textutil.ShellQuote(claim.Target), v.Cluster.Namespace)
	for range copyAttempts {
		var first []byte
		for _, unsaved := range all {
			sum, err := v.readImageVolume(ctx, unsaved, discardFile)
			if err != nil {
				return "", clierr.Failed(v.QualifyHint(hint), "%s: read %s in %s: %s", claim.At, claim.Target, resource.FormatRef(unsaved.pod), clierr.From(err).Message)
			}
			if first != nil && !bytes.Equal(first, sum) {
				return "", clierr.Failed(v.QualifyHint(hint), "%s: the replicas of %s have different data in %s, which is not in a volume and would be lost", claim.At, claim.App, claim.Target)
			}
			first = sum
		}
		out, err := v.restore(ctx, &skeinv1.RestoreVolumeStart{Claim: claim.Name, Node: node}, func(archive *volumeArchive) error {
			second, err := v.readImageVolume(ctx, all[0], archive.Add)
			if err == nil && !bytes.Equal(first, second) {
				return errChanging
			}
			return err
		})
		if errors.Is(err, errChanging) {
			continue
		}
		if err != nil {
			return "", err
		}
		fmt.Fprintf(v.Stderr, "warning: %s\n", textutil.Sanitize(fmt.Sprintf("%s: copied %s from %s into the new volume %s; further writes by that Pod will be lost", claim.At, claim.Target, resource.FormatRef(all[0].pod), claim.Name)))
		return out.GetNode(), nil
	}
	return "", clierr.Failed(v.QualifyHint("stop the process that writes to the directory and apply again; or "+hint), "%s: cannot copy %s from %s into a volume, because the directory keeps changing", claim.At, claim.Target, claim.App)
}

func discardFile(_ string, _ *tar.Header, content io.Reader) error {
	_, err := io.Copy(io.Discard, content)
	return err
}

// readImageVolume passes the files of a VOLUME directory to add. It returns a checksum of
// their names and contents.
func (v *Setup) readImageVolume(ctx context.Context, from unsavedVolume, add func(string, *tar.Header, io.Reader) error) ([]byte, error) {
	hash := sha256.New()
	inData := func(name string) string {
		_, rest, _ := strings.Cut(name, "/")
		return path.Clean("./" + rest)
	}
	err := v.readMount(ctx, from.pod, from.claim.Container, from.claim.Target, func(h *tar.Header, content io.Reader) error {
		if inData(h.Name) == "." && h.Typeflag != tar.TypeDir {
			return fmt.Errorf("%s is not a directory", from.claim.Target)
		}
		fmt.Fprintf(hash, "%q %q %d\n", h.Name, h.Linkname, h.Size)
		return add(inData(h.Name), h, io.TeeReader(content, hash)) // each hard link is a separate file
	})
	return hash.Sum(nil), err
}

// maxLinks is the number of symbolic links that Linux follows in one path.
const maxLinks = 40

// readMount is like readFiles, but reads the target of a mount. If the image has a symbolic link at
// that path, the volume is mounted at the link's destination, so readMount follows the link.
func (v *Setup) readMount(ctx context.Context, pod *skeinv1.ObjectRef, container, target string, visit func(*tar.Header, io.Reader) error) error {
	return followLinks(target, visit, func(name string, visit func(*tar.Header, io.Reader) error) error {
		return v.readFiles(ctx, pod, container, name, visit)
	})
}

// followLinks reads target, or its final destination if it is a symbolic link.
func followLinks(target string, visit func(*tar.Header, io.Reader) error, read func(string, func(*tar.Header, io.Reader) error) error) error {
	for range maxLinks {
		link := ""
		first := true
		err := read(target, func(h *tar.Header, content io.Reader) error {
			if first && h.Typeflag == tar.TypeSymlink {
				link = h.Linkname
				return nil
			}
			first = false
			return visit(h, content)
		})
		switch {
		case err != nil || link == "":
			return err
		case path.IsAbs(link):
			target = link
		default:
			target = path.Join(path.Dir(target), link)
		}
	}
	return fmt.Errorf("read %s: too many levels of symbolic links", target)
}

// readFiles calls visit for a file or directory in a container, and for everything below it.
func (v *Setup) readFiles(ctx context.Context, pod *skeinv1.ObjectRef, container, name string, visit func(*tar.Header, io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := v.Cluster.CopyOut(ctx, &skeinv1.CopyOutRequest{Pod: pod, Container: container, Path: name})
	if err != nil {
		return err
	}
	defer func() { _ = stream.Close() }() // Receive has returned any error
	data := &archive.StreamReader{Warn: v.WarnSkipped, Stream: stream}
	for in := tar.NewReader(data); ; {
		h, err := in.Next()
		if archive.IsCleanEOF(err) {
			_, err = io.Copy(io.Discard, data) // the stream may end with an error
			return err
		}
		if err != nil {
			return err
		}
		if err := visit(h, in); err != nil {
			return err
		}
	}
}
