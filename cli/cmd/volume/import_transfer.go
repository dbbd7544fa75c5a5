package volume

import (
	"bufio"
	"context"
	"errors"
	"io"
	"os"
	"slices"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/spec"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/cli/internal/volumearchive"
	"github.com/skein-dev/skein/cli/internal/volumesource"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// An importTransfer sends a source to a claim, and starts over after a change of the leader.
type importTransfer struct {
	*importTarget
	start  *skeinv1.RestoreVolumeStart
	source *volumesource.Source
	rewind func() bool // prepares the source to be read again, and reports whether it can be

	// delivered is set once an attempt has sent a complete archive, which the cluster may have accepted.
	delivered bool
}

// rewinder returns the rewind function for the source that text names.
func rewinder(text string, stdin *upload.Replay) func() bool {
	if text == "-" {
		return stdin.Rewind
	}
	info, err := os.Stat(text) // fails for a remote source
	isPipe := err == nil && !info.IsDir() && !info.Mode().IsRegular()
	return func() bool { return !isPipe }
}

func (t *importTransfer) run(ctx context.Context) (out *skeinv1.RestoreVolumeResponse, err error) {
	err = t.cluster.Repeat(ctx, func(ctx context.Context) (err error) {
		if err := t.checkNotAccepted(ctx); err != nil {
			return err
		}
		out, err = t.send(ctx)
		return err
	})
	if accepted, ok := errors.AsType[*acceptedError](err); ok && accepted.replaced {
		return t.acceptedResponse(accepted.volume), nil
	}

	switch {
	case err == nil:
		return out, nil
	case !t.delivered && ctx.Err() != nil:
		return nil, notImported(errInterrupted)
	case !t.delivered: // the cluster cannot have accepted an incomplete archive
		return nil, notImported(err)
	}
	f := *clierr.From(err)
	if f.Hint == "" || ctx.Err() != nil {
		f.Hint = `run "skein volume ls" to see whether the claim has the data`
	}
	if ctx.Err() != nil {
		f.Message = "stopped waiting for the import"
	}
	return nil, &f
}

// An acceptedError reports that the claim has got another volume since an attempt was interrupted.
type acceptedError struct {
	volume *skeinv1.VolumeInfo
	// replaced is true if a restore has replaced the claim's former volume. Otherwise the new volume
	// could also be an empty one that was created for a Pod.
	replaced bool
}

func (e *acceptedError) Error() string {
	return "the import was interrupted at its end, and was not repeated because the claim now has the volume " + e.volume.GetVolume()
}

// checkNotAccepted returns an acceptedError if an earlier attempt seems to have had its effect. A second
// import would restart the Pods again, and set aside what they have written since.
func (t *importTransfer) checkNotAccepted(ctx context.Context) error {
	if !t.delivered {
		return nil
	}
	list, err := t.cluster.ListVolumes(ctx, &skeinv1.ListVolumesRequest{Namespace: t.cluster.Namespace})
	if err != nil {
		return err
	}

	current := t.volumeOf(list.GetVolumes())
	if current == nil || current.GetVolume() == t.formerVolume {
		return nil
	}
	replaced := slices.ContainsFunc(list.GetVolumes(), func(v *skeinv1.VolumeInfo) bool { return v.GetVolume() == t.formerVolume && v.GetReplaced() })
	return &acceptedError{volume: current, replaced: replaced}
}

// acceptedResponse stands in for the response that was lost.
func (t *importTransfer) acceptedResponse(v *skeinv1.VolumeInfo) *skeinv1.RestoreVolumeResponse {
	notice := `the leader changed at the end of the import, so the claim's Pods were not awaited; check them with "skein status"`
	return &skeinv1.RestoreVolumeResponse{
		Node: v.GetNode(), Volume: v.GetVolume(), Replaced: t.formerVolume,
		Filled: &skeinv1.FilledVolume{Bytes: v.GetUsedBytes(), Notices: []string{notice}},
	}
}

// pack writes the source as an archive. The archive is complete only if pack returns nil.
func (t *importTransfer) pack(ctx context.Context, to io.Writer) error {
	w, err := volumearchive.NewWriter(to, t.about)
	if err != nil {
		return err
	}
	w.Limit, _ = spec.ClaimBytes(t.about.Size) // 0, which is no limit, for an unusual form
	if err := t.source.CopyTo(ctx, w); errors.Is(err, volumearchive.ErrTooLarge) {
		return clierr.Failed(t.growHint, "the files need more than the %s of persistentvolumeclaim/%s", t.about.Size, t.claim)
	} else if err != nil {
		return err
	}

	// The check before this attempt may have been answered while there was no leader.
	if err := t.checkNotAccepted(ctx); err != nil {
		return err
	}
	if err := t.checkUnchanged(ctx); err != nil {
		return err
	}
	t.files = w.Files()
	return w.Close()
}

// send makes one attempt to restore the claim from the source.
func (t *importTransfer) send(ctx context.Context) (*skeinv1.RestoreVolumeResponse, error) {
	callCtx, cancel := context.WithCancel(ctx) // stops ssh, and makes the node discard a partial volume
	defer cancel()
	reader, writer := io.Pipe()
	// Closing the pipe also ends the call if pack is blocked on standard input.
	context.AfterFunc(callCtx, func() { _ = writer.CloseWithError(callCtx.Err()) })
	packed := make(chan error, 1)
	go func() {
		err := t.pack(callCtx, writer)
		packed <- err
		_ = writer.CloseWithError(err) // always nil
	}()

	out, err := t.call(callCtx, reader)
	cancel()
	// The source can be read again only after pack has returned, which may take until standard input
	// has more data. Other errors are reported without that wait.
	if err != nil && !client.IsTransient(err) && len(packed) == 0 {
		return nil, err
	}
	var packErr error
	select {
	case packErr = <-packed:
	case <-ctx.Done():
		if len(packed) == 0 {
			return nil, ctx.Err()
		}
		packErr = <-packed
	}

	t.delivered = t.delivered || packErr == nil
	switch {
	case err == nil:
		return out, packErr
	case errors.Is(err, errUnpacked) && packErr != nil:
		err = packErr
	}
	if !t.rewind() {
		return nil, client.Final(err)
	}
	return nil, err
}

// errUnpacked reports that pack has failed or was canceled.
var errUnpacked = errors.New("the archive is incomplete")

// call sends an archive to the cluster.
func (t *importTransfer) call(ctx context.Context, from io.Reader) (*skeinv1.RestoreVolumeResponse, error) {
	archive := bufio.NewReader(from)
	if _, err := archive.Peek(1); err != nil { // ssh may wait for a password first
		return nil, errUnpacked
	}

	out, err := upload.Volume{Cluster: t.cluster, Start: t.start}.FromArchives(ctx, archive)
	if upload.IsSourceError(err) {
		return nil, errUnpacked
	}
	return out, err
}
