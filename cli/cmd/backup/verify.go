package backup

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/encryption"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/upload"
	"github.com/skein-dev/skein/internal/backup/grouparchive"
	"github.com/skein-dev/skein/internal/text/bytesize"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func backupVerifyCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "verify", ArgsUsage: "[CLAIM | FILE [CHANGES] | DIRECTORY | s3://BUCKET/PREFIX]", Usage: "test that backups can be restored",
		UsageText: `skein backup verify data

# Verify an older backup of the claim data instead of the newest
skein backup verify data --from 2026-12-20T030000Z

# Verify the newest backup of every claim
skein backup verify -A

# Verify a file created by "skein volume backup"
skein backup verify data.tar.zst

# Verify the newest backup created by "skein backup create"
skein backup verify backups/ --passphrase-file pass`,
		Description: "A node restores a volume backup into scratch space and checks every file, including those " +
			"of claims that were backed up with it. A directory or s3:// URL refers to cluster backups, " +
			"which the CLI reads and decrypts itself. Without the key, only the archives' checksums are " +
			"checked. The exit code is 0 only if all backups are intact and complete.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "all-namespaces", Aliases: []string{"A"}, Usage: "verify claims in all namespaces"},
			&cli.StringFlag{Name: "from", Usage: "backup `ID` (default: the newest backup)"},
			&cli.StringFlag{Name: "identity-file", Usage: "`FILE` with the age secret key that decrypts the backup"},
			encryption.PassphraseFlag("that decrypts the backup"),
		},
		Action: s.Action(verifyBackups),
	}
}

func verifyBackups(s *cmdutil.Session, c *cli.Context) error {
	name := c.Args().First()
	switch {
	case name != "" && c.Bool("all-namespaces"):
		return clierr.Usage("", "-A verifies all claims and takes no argument")
	case isBackupLocation(c, name):
		return verifyClusterBackup(s, c)
	case isBackupFile(name):
		return verifyFiles(s, c)
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	case name == "" && c.IsSet("from"):
		return clierr.MissingArg(c, "a claim name when --from is set")
	}
	v := &verification{Session: s, c: c}
	var err error
	if v.keys, err = encryption.ReadKeys(c); err != nil {
		return err
	}
	if name == "" {
		return v.allClaims()
	}
	if v.cluster, err = target.ConnectForClaims(s, c, name); err != nil {
		return err
	}
	ns := v.cluster.Namespace
	out, err := v.claim(ns, name, c.String("from"))
	if err != nil {
		return err
	}
	v.report(ns+"/"+name, out)
	for _, other := range out.GetBackup().GetGroup() {
		result, err := v.claim(ns, other, out.GetBackup().GetId())
		v.reportOrFail(ns+"/"+other, result, err)
	}
	return v.result(otherBackupsHint)
}

const otherBackupsHint = `run "skein volume backups CLAIM" to list other backups, or "skein volume backup CLAIM" to create a new one`

// isBackupFile reports whether name refers to a file rather than a claim.
func isBackupFile(name string) bool {
	if name == "-" || strings.ContainsAny(name, `/\`) {
		return true
	}
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// verification holds the state of one "skein backup verify" run.
type verification struct {
	*cmdutil.Session
	c          *cli.Context
	cluster    *client.Cluster
	keys       encryption.Keys
	total, bad int
}

func (v *verification) allClaims() (err error) {
	if v.cluster, err = v.Connect(v.c); err != nil {
		return err
	}
	request := &skeinv1.ListVolumesRequest{}
	where := "any namespace"
	if !v.c.Bool("all-namespaces") {
		request.Namespace = v.cluster.Namespace
		where = "namespace " + v.cluster.Namespace
	}
	list, err := v.cluster.ListVolumes(v.c.Context, request)
	if err != nil {
		return err
	}
	for _, info := range list.GetVolumes() {
		if info.GetClaim() == "" || info.GetKeptUntil() > 0 || info.GetRemoving() {
			continue
		}
		out, err := v.claim(info.GetNamespace(), info.GetClaim(), "")
		switch {
		case v.c.Context.Err() != nil:
			return v.c.Context.Err()
		case connect.CodeOf(err) == connect.CodeNotFound: // the claim has no backup bucket
		case err == nil && out.GetBackup() == nil && info.GetBackup() == nil:
			fmt.Fprintf(v.Stderr, "%s: skipped: it has no backups\n", textutil.Sanitize(resource.ClaimName(info)))
		default:
			v.reportOrFail(resource.ClaimName(info), out, err)
		}
	}
	if v.total == 0 {
		const hint = `to verify a cluster backup, pass its directory or bucket; to set one up, run ` +
			`"skein backup create /mnt/DISK/skein --passphrase-file FILE --schedule @daily"`
		return clierr.Failed(hint, "no claim in %s has a backup to verify", where)
	}
	return v.result(otherBackupsHint)
}

func (v *verification) claim(namespace, name, id string) (*skeinv1.VerifyBackupResponse, error) {
	return v.send(&skeinv1.VerifyBackupStart{Namespace: namespace, Claim: name, From: id, Identity: v.keys.Identity, Passphrase: v.keys.Passphrase})
}

func (v *verification) send(start *skeinv1.VerifyBackupStart, archives ...io.Reader) (*skeinv1.VerifyBackupResponse, error) {
	stream, err := v.cluster.VerifyBackup(v.c.Context)
	if err != nil {
		return nil, err
	}
	if stream.Send(&skeinv1.VerifyBackupRequest{Start: start}) == nil {
		err := upload.SendArchives(archives, func(chunk []byte, next bool) error {
			return stream.Send(&skeinv1.VerifyBackupRequest{Chunk: chunk, Next: next})
		})
		if err != nil {
			return nil, clierr.Failed("", "read backup: %v", err)
		}
	}
	return stream.CloseAndReceive()
}

// verifyFiles verifies a file, or a full archive followed by an incremental one.
func verifyFiles(s *cmdutil.Session, c *cli.Context) error {
	const maxFiles = 2
	switch {
	case c.NArg() > maxFiles:
		return clierr.UnexpectedArg(c, c.Args().Get(maxFiles))
	case c.IsSet("from"):
		return clierr.Usage("", "--from cannot be used with a file")
	}
	keys, err := encryption.ReadKeys(c)
	if err != nil {
		return err
	}
	var archives []io.Reader
	for _, name := range c.Args().Slice() {
		file := io.Reader(s.Stdin)
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				return clierr.Unreadable(err)
			}
			defer f.Close()
			file = f
		}
		archive, err := encryption.Open(name, file, keys.Parsed)
		if err != nil {
			return err
		}
		archives = append(archives, archive)
	}
	v := &verification{Session: s, c: c}
	if v.cluster, err = s.Connect(c); err != nil {
		return err
	}
	name := c.Args().First()
	group, err := grouparchive.NewReader(archives[0])
	if err != nil {
		return clierr.Failed("", "%s: %v", name, err)
	}
	for _, member := range group.Members() {
		if archives[0], err = group.Open(member); err != nil {
			return clierr.Failed("", "%s: %v", name, err)
		}
		out, err := v.send(&skeinv1.VerifyBackupStart{Archives: int32(len(archives))}, archives...)
		if err != nil {
			return err
		}
		label := name
		if len(group.Others) > 0 {
			label += " (" + member.Claim + ")"
		}
		v.report(label, out)
	}
	return v.result("")
}

func (v *verification) reportOrFail(label string, out *skeinv1.VerifyBackupResponse, err error) {
	if err != nil {
		out = &skeinv1.VerifyBackupResponse{Problem: clierr.From(err).Message}
	}
	v.report(label, out)
}

func (v *verification) report(label string, out *skeinv1.VerifyBackupResponse) {
	v.Warn(out.GetNotices())
	problem := out.GetProblem()
	id := out.GetBackup().GetId()
	switch {
	case id == "":
		problem = cmp.Or(problem, "it has no backups")
	case out.GetNoKey() && (v.keys.Identity != "" || v.keys.Passphrase != ""):
		problem = cmp.Or(problem, "the checksums match, but the given key does not decrypt the backup; no restore was tested")
	}
	if id != "" {
		label += " " + id
	}
	v.total++
	switch {
	case problem != "":
		v.bad++
		fmt.Fprintf(v.Stdout, "%s: FAILED: %s\n", textutil.Sanitize(label), textutil.Sanitize(problem))
	case out.GetNotRestored() != "":
		fmt.Fprintf(v.Stdout, "%s: the checksums are ok; no restore was tested: %s\n", textutil.Sanitize(label), textutil.Sanitize(out.GetNotRestored()))
		if out.GetNoKey() {
			fmt.Fprintln(v.Stderr, "hint: add --identity-file FILE or --passphrase-file FILE to test a restore")
		}
	default:
		fmt.Fprintf(v.Stdout, "%s: ok: restored %s on %s, and all files match their checksums\n",
			textutil.Sanitize(label), bytesize.BinaryWithUnit(out.GetBytes()), textutil.Sanitize(out.GetNode()))
	}
}

func (v *verification) result(hint string) error {
	if v.bad == 0 {
		return nil
	}
	return clierr.Failed(hint, "%d of %d backups failed verification", v.bad, v.total)
}
