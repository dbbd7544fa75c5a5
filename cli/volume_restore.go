package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	crypt "filippo.io/age"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/internal/bytesize"
	"github.com/skein-dev/skein/internal/grouparchive"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A sealer returns what encrypts on its way to a writer.
type sealer func(io.Writer) (io.WriteCloser, error)

// sealing reads the flags that say how a file is encrypted; nil: it is not.
func sealing(c *cli.Context) (sealer, error) {
	secret, err := passphrase(c)
	if err != nil {
		return nil, err
	}
	return sealingWith(secret, c.StringSlice("recipient"))
}

// sealingWith encrypts with a passphrase or for recipients. It returns nil if there is neither.
func sealingWith(secret string, recipients []string) (sealer, error) {
	var to []crypt.Recipient
	for _, key := range recipients {
		list, err := crypt.ParseRecipients(strings.NewReader(key))
		if err != nil {
			return nil, usageError("\"age-keygen\" makes a pair of keys", "%q is no public key of age, which begins with age1", key)
		}
		to = append(to, list...)
	}
	switch {
	case secret != "" && len(to) > 0:
		return nil, usageError("", "--recipient and --passphrase-file exclude each other")
	case secret != "":
		key, err := crypt.NewScryptRecipient(secret)
		if err != nil {
			return nil, err
		}
		to = append(to, key)
	case len(to) == 0:
		return nil, nil
	}
	return func(w io.Writer) (io.WriteCloser, error) { return crypt.Encrypt(w, to...) }, nil
}

// decryptionKeys are the keys that the flags name, parsed and as text for a node.
type decryptionKeys struct {
	parsed               []crypt.Identity
	identity, passphrase string
}

// readKeys reads the flags that say how a backup is decrypted. Call it once: a file may be a pipe.
func readKeys(c *cli.Context) (keys decryptionKeys, err error) {
	if keys.passphrase, err = passphrase(c); err != nil {
		return keys, err
	}
	if keys.passphrase != "" {
		key, err := crypt.NewScryptIdentity(keys.passphrase)
		if err != nil {
			return keys, err
		}
		keys.parsed = append(keys.parsed, key)
	}
	if name := c.String("identity-file"); name != "" {
		body, err := os.ReadFile(name)
		if err != nil {
			return keys, unreadable(err)
		}
		keys.identity = string(body)
		list, err := crypt.ParseIdentities(strings.NewReader(keys.identity))
		if err != nil {
			return keys, usageError("\"age-keygen\" makes one", "%s holds no secret key of age, which begins with AGE-SECRET-KEY-", name)
		}
		keys.parsed = append(keys.parsed, list...)
	}
	return keys, nil
}

// ageMark begins every file that age has encrypted.
const ageMark = "age-encryption.org/"

// opened reads a file that may be encrypted.
func opened(name string, file io.Reader, keys []crypt.Identity) (io.Reader, error) {
	in := bufio.NewReaderSize(file, 64<<10)
	if head, err := in.Peek(len(ageMark)); err != nil || string(head) != ageMark {
		return in, nil //nolint:nilerr // whoever reads it says what is wrong
	}
	if len(keys) == 0 {
		return nil, usageError("give --identity-file FILE or --passphrase-file FILE", "%s is encrypted", name)
	}
	out, err := crypt.Decrypt(in, keys...)
	if wrong := (*crypt.NoIdentityMatchError)(nil); errors.As(err, &wrong) {
		return nil, failed("", "%s was encrypted for another key", name)
	}
	if err != nil {
		return nil, failed("", "%s: %v", name, err)
	}
	return out, nil
}

func (s *session) restoreVolume(c *cli.Context) error {
	const most = 2 // a full archive, and its changes
	from, files := c.String("from"), c.Args().Tail()
	switch {
	case !c.Args().Present():
		return missing(c, "a claim")
	case from == "" && len(files) == 0:
		return usageError("\"skein volume backups "+c.Args().First()+"\" lists those in its bucket", "restore needs a FILE, or --from ID")
	case from != "" && len(files) > 0:
		return usageError("", "--from ID and a file exclude each other")
	case len(files) > most:
		return tooMany(c, files[most])
	}
	keys, err := readKeys(c)
	if err != nil {
		return err
	}
	var archives []io.Reader
	for _, name := range files {
		file := io.Reader(s.stdin)
		if name != "-" {
			f, err := os.Open(name)
			if err != nil {
				return unreadable(err)
			}
			defer f.Close()
			file = f
		}
		archive, err := opened(name, file, keys.parsed)
		if err != nil {
			return err
		}
		archives = append(archives, archive)
	}
	cluster, err := s.connectForClaims(c, c.Args().First())
	if err != nil {
		return err
	}
	wait, err := s.newWaiting(c, cluster)
	if err != nil {
		return err
	}
	ns := cluster.namespace
	restored, err := s.newRestoring(c.Context, cluster, c.Args().First())
	if err != nil {
		return err
	}
	groupFile := false
	if len(archives) > 0 {
		file, err := grouparchive.NewReader(archives[0])
		if err != nil {
			return failed("", "read the backup: %v", err)
		}
		if err := restored.allow(c, &file.Index); err != nil {
			return err
		}
		archives[0], groupFile = file.File(), len(file.Others) > 0
	}
	start := &skeinv1.RestoreVolumeStart{
		Namespace: ns, Claim: c.Args().First(), From: from, Replace: c.Bool("replace"), Node: c.String("node"), Archives: int32(len(archives)), //nolint:gosec // two at most
		WaitMs: wait.timeout.Milliseconds(), Group: !c.Bool("only"), NodeIsOff: new(c.Bool("node-is-off")),
	}
	if wait.off {
		start.WaitMs = -1
	}
	if from != "" {
		start.Identity, start.Passphrase = keys.identity, keys.passphrase
	}
	out, err := restored.run(c.Context, start, archives)
	if err != nil && c.Context.Err() != nil {
		return restored.brokenOff(c.Context)
	}
	if err != nil {
		switch f := explain(err); {
		case f.code == exitUnsafe:
			f.hint = "if the machine is off and stays off: " + confirmedRestore(c)
			return f
		case f.code == exitFailed && f.hint == "" && groupFile && otherBuild(c.Context, cluster):
			f.hint = "older builds cannot read the backup of several claims: upgrade the cluster, or extract each claim as docs/backups.md describes"
			return f
		}
		return err
	}
	s.printRestored(c.Args().First(), ns, out)
	return nil
}

// confirmedRestore returns the restore command with --node-is-off added.
func confirmedRestore(c *cli.Context) string {
	words := []string{"skein volume restore"}
	for _, arg := range c.Args().Slice() {
		words = append(words, quoted(arg))
	}
	for _, flag := range []string{"from", "node", "identity-file", "passphrase-file"} {
		if value := c.String(flag); value != "" {
			words = append(words, "--"+flag, quoted(value))
		}
	}
	for _, flag := range []string{"only", "force"} {
		if c.Bool(flag) {
			words = append(words, "--"+flag)
		}
	}
	return strings.Join(append(words, "--replace --node-is-off"), " ")
}

// otherBuild reports whether the cluster runs a different version than this program.
func otherBuild(ctx context.Context, cluster *cluster) bool {
	answer, err := cluster.Version(ctx, &skeinv1.VersionRequest{})
	return err == nil && answer.GetVersion() != clientVersion()
}

func (r *restoring) run(ctx context.Context, start *skeinv1.RestoreVolumeStart, archives []io.Reader) (*skeinv1.RestoreVolumeResponse, error) {
	stream, err := r.cluster.RestoreVolume(ctx)
	if err != nil {
		return nil, err
	}
	if err := sendArchives(stream.Send, start, archives); err != nil {
		return nil, err
	}
	r.sent = ctx.Err() == nil
	return stream.CloseAndReceive()
}

// sendArchives sends archives one after the other. After an error of the connection the answer
// tells why.
func sendArchives(send func(*skeinv1.RestoreVolumeRequest) error, start *skeinv1.RestoreVolumeStart, archives []io.Reader) error {
	if send(&skeinv1.RestoreVolumeRequest{Start: start}) != nil {
		return nil //nolint:nilerr // see above
	}
	buffer := make([]byte, 256<<10)
	for i, archive := range archives {
		if i > 0 && send(&skeinv1.RestoreVolumeRequest{Next: true}) != nil {
			return nil //nolint:nilerr // see above
		}
		for {
			n, err := archive.Read(buffer)
			if n > 0 && send(&skeinv1.RestoreVolumeRequest{Chunk: buffer[:n]}) != nil {
				return nil //nolint:nilerr // see above
			}
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				return failed("", "read the backup: %v", err)
			}
		}
	}
	return nil
}

func (s *session) printRestored(claim, namespace string, out *skeinv1.RestoreVolumeResponse) {
	s.warnAll(out.GetFilled().GetNotices())
	for _, other := range out.GetOthers() {
		for _, notice := range other.GetFilled().GetNotices() {
			s.warnAll([]string{other.GetClaim() + ": " + notice})
		}
	}
	named := &skeinv1.RestoredClaim{Claim: claim, Filled: out.GetFilled(), Replaced: out.GetReplaced(), Made: out.GetMade()}
	var names []string
	for _, one := range append([]*skeinv1.RestoredClaim{named}, out.GetOthers()...) {
		names = append(names, one.GetClaim())
		did, filled := "has", one.GetFilled()
		if one.GetMade() {
			did = "was made, and has"
		}
		fmt.Fprintf(s.stdout, "persistentvolumeclaim/%s %s the data of %s on %s: %d files, %s\n",
			clean(one.GetClaim()), did, time.UnixMilli(filled.GetMomentUnixMs()).UTC().Format(time.RFC3339), clean(out.GetNode()), filled.GetFiles(), bytesize.BinaryWithUnit(filled.GetBytes()))
		if of := filled.GetClaim(); of != "" && of != namespace+"/"+one.GetClaim() {
			fmt.Fprintf(s.stdout, "the backup is of another claim, %s\n", clean(of))
		}
		if one.GetReplaced() == "" {
			continue
		}
		period := "for seven days"
		if out.GetReplacedAtRisk() {
			period = "for now"
		}
		var old deletedVolume
		old.Metadata.Name, old.Spec.ClaimRef.Name, old.Spec.ClaimRef.Namespace = one.GetReplaced(), one.GetClaim(), namespace
		fmt.Fprintf(s.stdout, "what it had before is kept %s as volume %s\n", period, clean(one.GetReplaced()))
		fmt.Fprintf(s.stdout, "the way back, once no Pod uses it: %s\n", insteadOf(&old))
	}
	if len(names) > 1 {
		fmt.Fprintf(s.stdout, "%s were restored together, as one consistency group\n", clean(strings.Join(names, ", ")))
	}
	if len(out.GetPods()) > 0 {
		fmt.Fprintf(s.stdout, "restarted: pod/%s\n", clean(strings.Join(out.GetPods(), ", pod/")))
	}
}
