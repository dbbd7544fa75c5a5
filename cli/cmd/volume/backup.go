package volume

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/atomicfile"
	"github.com/skein-dev/skein/internal/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// backupCommands are those of "skein volume" that save data and bring it back.
func backupCommands(s *cmdutil.Session) []*cli.Command {
	return []*cli.Command{
		{
			Name: "backup", ArgsUsage: "CLAIM [FILE|DIRECTORY/|-]", Usage: "save the data of a claim, as it is at one moment, while its Pods go on",
			UsageText: `skein volume backup data data.tar.zst                      to a file on this machine
skein volume backup data backups/                          named after the claim and the time
skein volume backup data - --recipient age1… | ssh …       encrypted
skein volume backup data                                   to the bucket of the claim, see docs/operate/backup.md`,
			Description: "Claims that Pods use together are saved together, from the same moment, in one file. The file is a tar, compressed by zstd, which can be read without skein; an encrypted one is opened by \"age -d\". It holds all that the application has written: protect it. A file that is there is replaced once all is written, as a command that runs each night wants it. Refused is what would lose data: a file with a newer backup, or one of another claim. An encrypted file does not tell what it holds, and is always replaced.",
			Flags: []cli.Flag{
				&cli.BoolFlag{Name: "force", Usage: "replace a file, although its data is newer or of another claim"},
				&cli.BoolFlag{Name: "only", Usage: "to a file: save only this claim, without the others that its Pods use"},
				&cli.StringSliceFlag{Name: "recipient", Usage: "encrypt a file for a public `KEY` of age; may be given several times"},
				encryption.PassphraseFlag("to encrypt a file with"),
				&cli.StringFlag{Name: "remains", Usage: "save what the `NODE` has kept since it was lost, before the work went on elsewhere"},
				&cli.BoolFlag{Name: "full", Usage: "to the bucket: save all, also if the changes since the last full backup would do"},
			},
			Action: s.Action(backupVolume),
		},
		{
			Name: "backups", ArgsUsage: "CLAIM", Usage: "list the backups in the bucket of a claim, also of one that is gone",
			UsageText: "skein volume backups data",
			Action:    s.Action(listBackups),
		},
		{
			Name: "restore", ArgsUsage: "CLAIM [FILE|- [CHANGES]]", Usage: "give a claim the data of a backup; it is made if it is not there",
			UsageText: `skein volume restore data data.tar.zst                     from a file
skein volume restore data --from 2026-12-20T030000Z        from the bucket, as "skein volume backups data" lists it
skein volume restore copy --from data/2026-12-20T030000Z   the same in another claim
skein volume restore data data.tar.zst --replace           while Pods use it: they are restarted
skein volume restore copy data.tar.zst                     in another claim, which is made`,
			Description: "The claim gets a new volume once all data is there; until then nothing changes. Claims that were saved together are restored together, unless the claim has another name. The old data is kept for seven days, or until its disk is 90% full: \"skein volume ls\" lists it. On a terminal it asks before the backup of another claim replaces data, unless --force is given.",
			Flags: append([]cli.Flag{
				&cli.StringFlag{Name: "from", Usage: "the `ID` of a backup in the bucket, or CLAIM/ID of another claim of the namespace"},
				&cli.BoolFlag{Name: "replace", Usage: "restart the Pods that use the claim, with the restored data"},
				&cli.BoolFlag{Name: "force", Usage: "do not ask, although the file is the backup of another claim"},
				&cli.BoolFlag{Name: "only", Usage: "restore only this claim, without the others that were saved with it"},
				&cli.BoolFlag{Name: "node-is-off", Usage: "with --replace: confirm that the lost node which ran the Pods is off"},
				&cli.StringFlag{Name: "node", Usage: "`NAME` of the node that gets the data; by default one where the claim's Pods can run, with their other claims"},
				encryption.PassphraseFlag("that the backup was encrypted with"),
				&cli.StringFlag{Name: "identity-file", Usage: "`FILE` with the secret key of age that opens the backup"},
			}, cmdutil.WaitFlags()...),
			Action: s.Action(restoreVolume),
		},
	}
}

// backups returns how to ask a cluster for backups.
func backups(s *cmdutil.Session, c *cli.Context) (skeinv1connect.VolumeBackupServiceClient, string, error) {
	cluster, err := target.ConnectForClaims(s, c, c.Args().First())
	if err != nil {
		return nil, "", err
	}
	return cluster.VolumeBackupServiceClient, cluster.Namespace, nil
}

func backupVolume(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case c.NArg() > 2:
		return clierr.UnexpectedArg(c, c.Args().Get(2))
	}
	claim, place := c.Args().Get(0), c.Args().Get(1)
	seal, err := encryption.FromFlags(c)
	if err != nil {
		return err
	}
	switch {
	case place == "" && seal != nil:
		return clierr.Usage("", "--recipient and --passphrase-file are for a file; a bucket has its keys in a Secret")
	case place == "" && c.IsSet("remains"):
		return clierr.Usage("", "--remains is for a file, so that the backups of the data itself stay as they are")
	case place == "" && c.Bool("only"):
		return clierr.Usage("", "--only is for a file: backups in a bucket always cover the whole group")
	case place != "" && c.Bool("full"):
		return clierr.Usage("", "--full is for a bucket: a file always holds all")
	}
	cluster, ns, err := backups(s, c)
	if err != nil {
		return err
	}
	if place == "" {
		out, err := cluster.RunBackup(c.Context, &skeinv1.RunBackupRequest{Namespace: ns, Claim: claim, Full: c.Bool("full")})
		if err != nil {
			return err
		}
		s.WarnAll(out.GetNotices())
		fmt.Fprintf(s.Stdout, "%s: %s, %s\n", textutil.Sanitize(out.GetBackup().GetId()), backupKind(out.GetBackup()), bytesize.BinaryWithUnit(out.GetBackup().GetSize()))
		for _, name := range out.GetBackup().GetGroup() {
			other := out.GetOthers()[name]
			fmt.Fprintf(s.Stderr, "also backed up %s, from the same moment: %s, %s\n", textutil.Sanitize(name), backupKind(other), bytesize.BinaryWithUnit(other.GetSize()))
		}
		return nil
	}
	guard := &overwriteGuard{}
	receive := func(w io.Writer) (*skeinv1.SavedVolume, error) {
		stream, err := cluster.SaveVolume(c.Context, &skeinv1.SaveVolumeRequest{Namespace: ns, Claim: claim, Remains: c.String("remains"), Group: !c.Bool("only")})
		if err != nil {
			return nil, err
		}
		defer func() { _ = stream.Close() }() // it has ended, or nobody waits for it
		return receiveVolume(w, guard.wrap(stream.Receive), seal)
	}
	if place == "-" {
		saved, err := receive(s.Stdout)
		if err == nil {
			warnSaved(s, c, claim, saved)
			printSavedOthers(s.Stderr, "the backup", saved)
		}
		return err
	}
	if info, err := os.Stat(place); strings.HasSuffix(place, "/") || err == nil && info.IsDir() {
		place = filepath.Join(place, claim+"-"+s.Now().UTC().Format("2006-01-02T150405Z")+".tar.zst")
		if seal != nil {
			place += ".age"
		}
	}
	if !c.Bool("force") {
		guard = newOverwriteGuard(place)
		guard.only = c.Bool("only")
	}
	saved, err := keepVolume(place, receive)
	if err != nil {
		return err
	}
	warnSaved(s, c, claim, saved)
	fmt.Fprintf(s.Stdout, "%s holds %s as of %s: %d files, %s\n", place, textutil.Sanitize(claim), time.UnixMilli(saved.GetMomentUnixMs()).UTC().Format(time.RFC3339), saved.GetFiles(), bytesize.BinaryWithUnit(saved.GetBytes()))
	printSavedOthers(s.Stdout, place, saved)
	return nil
}

func printSavedOthers(w io.Writer, file string, saved *skeinv1.SavedVolume) {
	for _, other := range saved.GetOthers() {
		_, name, _ := strings.Cut(other.GetClaim(), "/")
		fmt.Fprintf(w, "%s also holds %s, from the same moment: %d files, %s\n", file, textutil.Sanitize(name), other.GetFiles(), bytesize.BinaryWithUnit(other.GetBytes()))
	}
}

// warnSaved prints the warnings about a backup. An older agent saves one claim and gives no warning
// about its group, so the other claims of its Pods are looked up here.
func warnSaved(s *cmdutil.Session, c *cli.Context, claim string, saved *skeinv1.SavedVolume) {
	s.WarnAll(saved.GetNotices())
	if len(saved.GetGroup()) > 0 {
		return
	}
	list, err := s.Cluster.ListVolumes(c.Context, &skeinv1.ListVolumesRequest{Namespace: s.Cluster.Namespace})
	if err != nil {
		return // the backup itself has succeeded
	}
	var pods, others []string
	for _, v := range list.GetVolumes() {
		if v.GetClaim() == claim {
			pods = append(pods, v.GetPods()...)
		}
	}
	for _, v := range list.GetVolumes() {
		if v.GetClaim() != claim && v.GetMine() && slices.ContainsFunc(v.GetPods(), func(pod string) bool { return slices.Contains(pods, pod) }) {
			others = append(others, v.GetClaim())
		}
	}
	if len(others) > 0 {
		s.WarnAll([]string{fmt.Sprintf("only %s was saved, but its Pods also use %s; backups from different moments may be inconsistent. The agent runs an older build: upgrade it to save the claims together",
			claim, strings.Join(others, ", "))})
	}
}

// receiveVolume writes an archive as it comes, and knows whether it is whole.
func receiveVolume(w io.Writer, receive func() (*skeinv1.SaveVolumeResponse, error), seal encryption.Encrypter) (*skeinv1.SavedVolume, error) {
	end := func() error { return nil }
	if seal != nil {
		sealed, err := seal(w)
		if err != nil {
			return nil, err
		}
		w, end = sealed, sealed.Close
	}
	hash := sha256.New()
	for {
		msg, err := receive()
		if errors.Is(err, io.EOF) {
			return nil, clierr.Failed("try again", "the connection ended before all data was there")
		}
		if err != nil {
			return nil, err
		}
		hash.Write(msg.GetChunk())
		if _, err := w.Write(msg.GetChunk()); err != nil {
			return nil, clierr.Unreadable(err)
		}
		if saved := msg.GetSaved(); saved != nil {
			if !bytes.Equal(saved.GetSha256(), hash.Sum(nil)) {
				return nil, clierr.Failed("try again", "the data was damaged on its way")
			}
			return saved, end()
		}
	}
}

// keepVolume writes a file whole or not at all, and believes it is good only after it has been
// read back.
func keepVolume(name string, receive func(io.Writer) (*skeinv1.SavedVolume, error)) (saved *skeinv1.SavedVolume, err error) {
	var wrong error // with the data, and not with the file
	err = atomicfile.ReplaceShared(name, func(file *os.File) error {
		written, read := sha256.New(), sha256.New()
		if saved, wrong = receive(io.MultiWriter(file, written)); wrong != nil {
			return wrong
		}
		if _, err := file.Seek(0, io.SeekStart); err != nil {
			return err
		}
		if _, err := io.Copy(read, file); err != nil {
			return err
		}
		if !bytes.Equal(written.Sum(nil), read.Sum(nil)) {
			wrong = clierr.Failed("", "%s: the disk does not keep what is written to it", name)
		}
		return wrong
	})
	if err != nil && wrong == nil {
		if at := (*fs.PathError)(nil); errors.As(err, &at) {
			err = &fs.PathError{Op: at.Op, Path: name, Err: at.Err} // and not of what is beside it until all is written
		}
		err = clierr.Unreadable(err)
	}
	return saved, cmp.Or(wrong, err)
}

func backupKind(b *skeinv1.StoredBackup) string {
	if b.GetBase() != "" {
		return "changes since " + textutil.Sanitize(b.GetBase())
	}
	return "full"
}

func backupStatus(b *skeinv1.StoredBackup) string {
	switch {
	case b.GetProblem() != "":
		return "damaged: " + textutil.Sanitize(b.GetProblem())
	case b.GetUnchecked():
		return "unchecked"
	}
	return "ok"
}

func listBackups(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a claim")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, ns, err := backups(s, c)
	if err != nil {
		return err
	}
	out, err := cluster.ListBackups(c.Context, &skeinv1.ListBackupsRequest{Namespace: ns, Claim: c.Args().First()})
	if err != nil {
		return err
	}
	if len(out.GetBackups()) == 0 {
		fmt.Fprintf(s.Stderr, "there are no backups of %s in %s\n", textutil.Sanitize(c.Args().First()), textutil.Sanitize(out.GetTarget()))
		return nil
	}
	var rows [][]string
	for _, b := range out.GetBackups() {
		rows = append(rows, []string{
			textutil.Sanitize(b.GetId()), textutil.Age(s.Now().Sub(time.UnixMilli(b.GetMomentUnixMs()))), bytesize.BinaryWithUnit(b.GetSize()), backupKind(b), textutil.Sanitize(b.GetVolume()),
			textutil.OrNone(strings.Join(b.GetGroup(), ",")), backupStatus(b),
		})
	}
	table := output.Table{Columns: []string{"ID", "AGE", "SIZE", "HOLDS", "VOLUME", "WITH", "STATUS"}, Now: s.Now}
	return table.Print(s.Stdout, true, rows)
}
