package release

import (
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/sha512"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/hiddeco/sshsig"
	"golang.org/x/crypto/ssh"

	"github.com/skein-dev/skein/cli/internal/clierr"
)

// The packages that newWorkspace writes.
const (
	signedDeb     = "skein_0.4.0_amd64.deb"
	signedArchive = "skein-0.4.0-linux-arm64.tar.gz"
)

// A workspace is a directory with the key pairs "key" and "other", and unsigned packages in
// "packages". Its scripts can use $deb and $archive, and $repo for the root of the checkout.
type workspace struct {
	t   *testing.T
	dir string
}

func newWorkspace(t *testing.T) workspace {
	t.Helper()
	w := workspace{t, t.TempDir()}
	w.run(`mkdir packages; for name in key other; do ssh-keygen -q -t ed25519 -N '' -f $name; done`)
	w.write("packages/"+signedDeb, deb("skein", "0.4.0", "amd64"))
	w.write("packages/"+signedArchive, archive("skein-0.4.0-linux-arm64"))
	return w
}

func (w workspace) path(name string) string { return filepath.Join(w.dir, name) }

func (w workspace) write(name, text string) {
	w.t.Helper()
	if err := os.WriteFile(w.path(name), []byte(text), 0o600); err != nil {
		w.t.Fatal(err)
	}
}

func (w workspace) try(script string) (string, error) {
	w.t.Helper()
	repo, err := filepath.Abs("../../..")
	if err != nil {
		w.t.Fatal(err)
	}

	cmd := exec.CommandContext(w.t.Context(), "bash", "-ec", script)
	cmd.Dir = w.dir
	cmd.Env = append(os.Environ(), "deb="+signedDeb, "archive="+signedArchive, "repo="+repo, "SSH_AUTH_SOCK=", "SIGNING_KEY=")
	out, err := cmd.CombinedOutput()
	return strings.TrimSpace(string(out)), err
}

func (w workspace) run(script string) string {
	w.t.Helper()
	out, err := w.try(script)
	if err != nil {
		w.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

// resolve resolves opt with the keys in key.pub. It returns the error, or the result in the form
// "2 files, signed by key", where "key" replaces the fingerprint of the last key in that file.
func (w workspace) resolve(opt Options) string {
	w.t.Helper()
	var err error
	opt.Keys, err = readKeys(w.path("key.pub"))
	if err != nil {
		w.t.Fatal(err)
	}

	r, err := Resolve(w.t.Context(), opt)
	if err != nil {
		return err.Error()
	}
	defer r.Close()

	fingerprint := strings.Fields(w.run("tail -n 1 key.pub | ssh-keygen -l -f -"))[1]
	return fmt.Sprintf("%d files, signed by %s", len(r.Files), strings.ReplaceAll(r.Signer, fingerprint, "key"))
}

const writeSums = `(cd packages; sha256sum skein* >SHA256SUMS); `

// signWith returns a script that signs the checksums with the given arguments of ssh-keygen.
func signWith(args string) string {
	return "ssh-keygen -q -Y sign " + args + " <packages/SHA256SUMS >packages/SHA256SUMS.sig; "
}

func TestResolveVerifiesSignature(t *testing.T) {
	t.Parallel()
	sign := signWith("-n skein-release -f key")
	const both, one = "2 files, signed by key", "1 files, signed by key"
	original := deb("skein", "0.4.0", "amd64")

	for _, tt := range []struct {
		name   string
		change string // a script that runs after the release was signed
		file   string // in the directory; empty selects the directory itself
		sha256 string
		want   string
	}{
		{name: "directory", want: both},
		{name: "one file", file: signedDeb, want: one},
		{name: "one file with its checksum", file: signedDeb, sha256: sum(original), want: one},
		{name: "RSA key", change: `rm key key.pub; ssh-keygen -q -t rsa -b 2048 -N '' -f key; ` + sign, want: both},
		{name: "ECDSA key", change: `rm key key.pub; ssh-keygen -q -t ecdsa -N '' -f key; ` + sign, want: both},
		{name: "second key in the file", change: `cat other.pub key.pub >keys; mv keys key.pub`, want: both},
		{name: "signature with CRLF", change: `sed -i 's/$/\r/' packages/SHA256SUMS.sig`, want: both},
		{name: "signature with a BOM", change: `sed -i '1s/^/\xef\xbb\xbf/' packages/SHA256SUMS.sig`, want: both},
		{name: "checksums with a BOM", change: `sed -i '1s/^/\xef\xbb\xbf/' packages/SHA256SUMS; ` + sign, want: both},
		{name: "checksums in UTF-16", change: `(cd packages; sha256sum skein* | iconv -t UTF-16 >SHA256SUMS); ` + sign, want: both},
		{name: "tagged checksums", change: `(cd packages; sha256sum --tag skein* >SHA256SUMS); ` + sign, want: both},

		{name: "SHA-512 checksums", change: `(cd packages; sha512sum skein* >SHA256SUMS); ` + sign, want: "contains no SHA-256 checksum"},
		{name: "web page for the checksums", change: `echo '<!DOCTYPE html>' >packages/SHA256SUMS`, want: "is a web page"},
		{name: "web page for the signature", change: `echo '<html>' >packages/SHA256SUMS.sig`, want: "is a web page"},
		{name: "PGP signature", change: `sed -i s/SSH/PGP/ packages/SHA256SUMS.sig`, want: `"-----BEGIN SSH SIGNATURE-----" is missing`},
		{name: "certificate", change: `ssh-keygen -q -s other -I release key.pub; ` + signWith("-n skein-release -f key-cert.pub"), want: "was made with a certificate"},
		{name: "wrong key", change: signWith("-n skein-release -f other"), want: "is from the untrusted key SHA256:"},
		{name: "signature for another purpose", change: signWith("-n git -f key"), want: `has the namespace "git"`},
		{name: "no signature", change: `rm packages/SHA256SUMS.sig`, want: "cannot verify the signature"},
		{name: "no checksums", change: `rm packages/SHA256SUMS`, want: "cannot verify the signature"},
		{name: "empty signature", change: `: >packages/SHA256SUMS.sig`, want: "is not an SSH signature"},
		{name: "truncated signature", change: `sed -i 3d packages/SHA256SUMS.sig`, want: "is not an SSH signature"},
		{name: "altered package", change: `echo >>packages/$deb`, want: "checksum mismatch for " + signedDeb},
		{name: "altered package and checksums", change: `echo >>packages/$deb; ` + writeSums, want: "does not match its signature"},
		{name: "one altered file", change: `echo >>packages/$deb`, file: signedDeb, want: "checksum mismatch for " + signedDeb},
		{name: "one unlisted file", change: `cp packages/$deb packages/new.deb`, file: "new.deb", want: "does not list new.deb"},
		{name: "no checksum is listed", change: `: >packages/SHA256SUMS; ` + sign, file: signedDeb, want: "does not list " + signedDeb},

		// Neither --sha256 nor the signature replaces the other.
		{name: "file checksum without a signature", change: `rm packages/SHA256SUMS.sig`, file: signedDeb, sha256: sum(original), want: "cannot verify the signature"},
		{name: "checksum of an altered file", change: `echo >>packages/$deb`, file: signedDeb, sha256: sum(original + "\n"), want: "but --sha256 is"},
		{name: "wrong directory checksum", sha256: sum(""), want: "checksum mismatch for SHA256SUMS"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			w := newWorkspace(t)
			w.run(writeSums + sign + tt.change)
			web := httptest.NewServer(http.FileServer(http.Dir(w.dir)))
			defer web.Close()

			for _, base := range []string{w.dir, web.URL} {
				opt := Options{Source: base + "/packages/" + tt.file, SHA256: tt.sha256}
				if got := w.resolve(opt); !strings.Contains(got, tt.want) {
					t.Errorf("Resolve(%s) = %s, want %s", opt.Source, got, tt.want)
				}
			}
		})
	}
}

func TestResolveRefusesUnlistedPackageInSignedDirectory(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	w.run(writeSums + signWith("-n skein-release -f key"))
	const added = "skein_0.4.0_arm64.deb"
	w.write("packages/"+added, deb("skein", "0.4.0", "arm64"))

	if got := w.resolve(Options{Source: w.path("packages")}); !strings.Contains(got, "does not list "+added) {
		t.Errorf("Resolve = %s, want an error about %s", got, added)
	}
}

func TestResolveIgnoresSignatureWithoutKey(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	w.run(writeSums + signWith("-n skein-release -f key"))

	r, err := Resolve(t.Context(), Options{Source: w.path("packages")})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if len(r.Files) != 2 || r.Signer != "" {
		t.Errorf("got %d files and the signer %q, want 2 and none", len(r.Files), r.Signer)
	}
}

// verifyByHand is the check that docs/contributing/releasing.md describes.
const verifyByHand = `
	sed 's/^/skein /' ../key.pub | grep -E '^skein (ssh|ecdsa|sk)-' >../signers
	ssh-keygen -Y verify -f ../signers -I skein -n skein-release -s SHA256SUMS.sig <SHA256SUMS
	sha256sum --check --ignore-missing SHA256SUMS`

func TestVerifyByHandWithSeveralKeys(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	w.run(writeSums + signWith("-n skein-release -f key"))
	w.run(`(echo '# old'; cat other.pub; echo; cat key.pub) >keys; mv keys key.pub`)

	w.run("cd packages" + verifyByHand)
}

func TestUnreadableSignatureHint(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	keys, err := readKeys(w.path("key.pub"))
	if err != nil {
		t.Fatal(err)
	}

	for status, wantHint := range map[int]bool{http.StatusNotFound: true, http.StatusBadGateway: false} {
		web := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, _ *http.Request) { rw.WriteHeader(status) }))
		_, err := Resolve(t.Context(), Options{Source: web.URL, Keys: keys})
		web.Close()
		if err == nil {
			t.Fatalf("status %d: Resolve succeeded", status)
		}
		if hint := clierr.From(err).Hint; strings.Contains(hint, "next to the packages") != wantHint {
			t.Errorf("status %d: got the hint %q, want a hint about missing files: %t", status, hint, wantHint)
		}
	}
}

// A FIDO token signs in a format of its own, which OpenSSH's PROTOCOL.u2f defines. The test takes
// the place of the token, and ssh-keygen confirms that the signature is valid.
func TestResolveAcceptsHardwareKey(t *testing.T) {
	t.Parallel()
	w := newWorkspace(t)
	sums := w.run(writeSums+"cat packages/SHA256SUMS") + "\n"

	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		t.Fatal(err)
	}
	const application = "ssh:"
	key, err := ssh.ParsePublicKey(ssh.Marshal(struct{ Type, Key, Application string }{ssh.KeyAlgoSKED25519, string(public), application}))
	if err != nil {
		t.Fatal(err)
	}
	w.write("key.pub", string(ssh.MarshalAuthorizedKey(key)))

	digest := sha512.Sum512([]byte(sums))
	message := ssh.Marshal(struct{ Namespace, Reserved, Hash, Digest string }{signatureNamespace, "", "sha512", string(digest[:])})
	applicationHash := sha256.Sum256([]byte(application))
	messageHash := sha256.Sum256(append([]byte("SSHSIG"), message...))
	flagsAndCounter := []byte{1, 0, 0, 0, 7} // the user touched the token
	w.write("packages/SHA256SUMS.sig", string(sshsig.Armor(&sshsig.Signature{
		Version: 1, PublicKey: key, Namespace: signatureNamespace, HashAlgorithm: sshsig.HashSHA512,
		Signature: &ssh.Signature{
			Format: key.Type(),
			Blob:   ed25519.Sign(private, slices.Concat(applicationHash[:], flagsAndCounter, messageHash[:])),
			Rest:   flagsAndCounter,
		},
	})))
	w.run("cd packages" + verifyByHand)

	if got, want := w.resolve(Options{Source: w.path("packages")}), "2 files, signed by key"; got != want {
		t.Errorf("Resolve = %s, want %s", got, want)
	}
}

func TestReleaseScriptSigns(t *testing.T) {
	t.Parallel()
	// A blank list of platforms skips the builds of the CLI.
	const release = `env CLI_PLATFORMS=' ' bash "$repo/agent/skeind/package/release.sh" v0.4.0 "$PWD/packages" "$PWD/out"`

	for name, script := range map[string]string{
		"key file": `SIGNING_KEY=$PWD/key ` + release,
		"agent": `mkdir public; cp key.pub public
			SIGNING_KEY=$PWD/public/key.pub ssh-agent sh -ec 'trap "ssh-agent -k" EXIT; ssh-add -q key; "$@"' sh ` + release,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkspace(t)
			w.run(script)

			w.run("cd out" + verifyByHand)
			if got, want := w.resolve(Options{Source: w.path("out")}), "2 files, signed by key"; got != want {
				t.Errorf("Resolve = %s, want %s", got, want)
			}
		})
	}

	t.Run("no key", func(t *testing.T) {
		t.Parallel()
		w := newWorkspace(t)
		w.run("mkdir out; touch out/SHA256SUMS.sig") // from an earlier run

		if out := w.run(release); !strings.Contains(out, "is not signed") {
			t.Errorf("the output does not report that the release is not signed:\n%s", out)
		}
		w.run("test -s out/SHA256SUMS; test ! -e out/SHA256SUMS.sig")
	})

	for name, key := range map[string]string{
		"missing file":                "$PWD/none",
		"key instead of its path":     "$(cat key)",
		"public key without an agent": "$PWD/lone.pub",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorkspace(t)
			secret := w.run("cp key.pub lone.pub; sed -n 3p key")

			out, err := w.try("SIGNING_KEY=" + key + " " + release)
			if err == nil || strings.Contains(out, secret) {
				t.Errorf("got %v, want a failure that prints nothing of the private key:\n%s", err, out)
			}
			w.run("test ! -e out")
		})
	}
}
