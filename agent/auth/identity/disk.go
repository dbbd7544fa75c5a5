package identity

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
	"github.com/skein-dev/skein/internal/storage/dupfile"
)

// Files in the identity directory. identity.json is written last and marks the identity as
// complete. If it is missing, all files except the key are ignored. Each file has a duplicate,
// because a single server cannot obtain any of them again.
const (
	keyFile     = "node.key"
	certFile    = "node.crt"
	caFile      = "ca.crt"
	sealingFile = "sealing.key"
	stateFile   = "identity.json"
)

// formatVersion is the version that this build writes, and the newest that it reads.
const formatVersion = 1

type stateDoc struct {
	Version    int      `json:"version"`
	Name       string   `json:"name"`
	ClusterID  string   `json:"clusterID"`
	GossipKeys [][]byte `json:"gossipKeys"`
	Peers      []Peer   `json:"peers"`
}

// ErrExists is returned if a directory already holds an identity.
var ErrExists = errors.New("an identity already exists")

// ErrDamaged is returned for an identity that lacks a part, or whose parts do not match.
var ErrDamaged = errors.New("the identity is damaged")

// PermissionError reports a secret that is accessible to other users.
type PermissionError struct {
	Path string
	Mode fs.FileMode
	UID  uint32 // the file's owner
}

func (e *PermissionError) Error() string {
	return fmt.Sprintf("%s has mode %04o and owner %d: it holds keys and must be accessible only to its owner (chown root, chmod go=)", e.Path, e.Mode.Perm(), e.UID)
}

// FormatError reports a directory that was written by a newer build.
type FormatError struct {
	Path    string
	Version int
}

func (e *FormatError) Error() string {
	return fmt.Sprintf("%s has format %d, but this build supports only up to format %d: upgrade skein", e.Path, e.Version, formatVersion)
}

// EnsureKey returns the node key in dir, generating it if necessary. A node saves its key before it
// asks to join, so that an interrupted join can be retried.
func EnsureKey(dir string, rand io.Reader) (ed25519.PrivateKey, error) {
	if err := ensureDir(dir); err != nil {
		return nil, err
	}

	// "skein cluster up" discards the key of a failed join by deleting only this file.
	if _, err := os.Lstat(filepath.Join(dir, keyFile)); !errors.Is(err, fs.ErrNotExist) {
		return loadKey(dir)
	}

	_, key, err := ed25519.GenerateKey(rand)
	if err != nil {
		return nil, fmt.Errorf("generate node key: %w", err)
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, fmt.Errorf("marshal the node's key: %w", err)
	}
	return key, writePEM(dir, keyFile, "PRIVATE KEY", der)
}

func ensureDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return fmt.Errorf("create identity directory: %w", err)
	}
	// Sync the parent, or a crash could lose the directory with all its files.
	if err := atomicfile.SyncDir(filepath.Dir(filepath.Clean(dir))); err != nil {
		return err
	}
	return checkPrivate(dir, fs.ModeDir)
}

// checkPrivate rejects symlinks, and files that other users own or can access.
func checkPrivate(path string, kind fs.FileMode) error {
	st, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if st.Mode().Type() != kind {
		return fmt.Errorf("%s is a %s: remove it", path, st.Mode().Type())
	}
	sys, ok := st.Sys().(*syscall.Stat_t)
	if !ok {
		return fmt.Errorf("%s: cannot determine the owner", path)
	}
	if st.Mode().Perm()&0o077 != 0 || int(sys.Uid) != os.Geteuid() {
		return &PermissionError{Path: path, Mode: st.Mode(), UID: sys.Uid}
	}
	return nil
}

// Create creates an identity and saves it in dir, for Load to read. It returns ErrExists if dir
// already holds one.
func Create(dir string, m Material) (*Identity, error) {
	id, err := New(m)
	if err != nil {
		return nil, err
	}
	if err := ensureDir(dir); err != nil {
		return nil, err
	}
	if _, err := stored(dir, stateFile).Read(); !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s: %w", dir, ErrExists)
	}
	id.dir = dir
	key, err := x509.MarshalPKCS8PrivateKey(m.Key)
	if err != nil {
		return nil, fmt.Errorf("marshal the node's key: %w", err)
	}
	if err := writePEM(dir, keyFile, "PRIVATE KEY", key); err != nil {
		return nil, err
	}
	if err := writePEM(dir, caFile, "CERTIFICATE", m.CA); err != nil {
		return nil, err
	}
	if err := id.saveCertificate(m.Certificate); err != nil {
		return nil, err
	}
	if len(m.SealingKey) != 0 {
		if err := id.saveSealingKey(m.SealingKey); err != nil {
			return nil, err
		}
	}
	return id, id.saveState()
}

// Load reads the identity in dir. It returns fs.ErrNotExist if there is none, a *PermissionError if
// other users can access it, a *FormatError if a newer build wrote it, and ErrDamaged if it cannot be
// repaired. It changes no file, so other processes may call it while the agent runs.
func Load(dir string) (*Identity, error) {
	if err := checkPrivate(dir, fs.ModeDir); err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	id, err := load(dir)
	if errors.Is(err, dupfile.ErrDamaged) {
		return nil, fmt.Errorf("%w: %w", ErrDamaged, err)
	}
	if errors.Is(err, ErrDamaged) {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("load identity: %w", err)
	}
	return id, nil
}

func load(dir string) (*Identity, error) {
	text, err := stored(dir, stateFile).Read()
	if err != nil {
		return nil, err
	}
	var doc stateDoc
	if err := json.Unmarshal(text, &doc); err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, filepath.Join(dir, stateFile), err)
	}
	if doc.Version > formatVersion {
		return nil, &FormatError{Path: filepath.Join(dir, stateFile), Version: doc.Version}
	}
	m := Material{Name: doc.Name, ClusterID: doc.ClusterID, GossipKeys: doc.GossipKeys, Peers: doc.Peers}
	if m.Key, err = loadKey(dir); err != nil {
		return nil, incomplete(err)
	}
	if m.Certificate, err = readPEM(dir, certFile, "CERTIFICATE"); err != nil {
		return nil, incomplete(err)
	}
	if m.CA, err = readPEM(dir, caFile, "CERTIFICATE"); err != nil {
		return nil, incomplete(err)
	}
	m.SealingKey, err = readPEM(dir, sealingFile, "SKEIN SEALING KEY")
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	id, err := New(m)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, dir, err)
	}
	id.dir = dir
	return id, nil
}

// Repair rewrites the damaged files of a persistent identity, adds missing duplicates, and removes
// temporary files. Only the agent may call it.
func (id *Identity) Repair(log *slog.Logger) {
	id.mu.Lock()
	defer id.mu.Unlock()

	if err := removeTempFiles(id.dir); err != nil {
		log.Warn("cannot remove temporary files", "dir", id.dir, "err", err)
	}
	for _, name := range []string{keyFile, certFile, caFile, sealingFile, tunnelFile, stateFile} {
		stored(id.dir, name).Repair(log)
	}
}

// removeTempFiles deletes the files left by interrupted writes.
func removeTempFiles(dir string) error {
	temps, err := filepath.Glob(filepath.Join(dir, ".*.new"))
	if err != nil {
		return err
	}
	for _, path := range temps {
		if err := os.Remove(path); err != nil {
			return err
		}
	}
	return nil
}

// incomplete converts fs.ErrNotExist to a different error. An identity with a missing file is
// corrupt, and callers must not mistake it for an absent identity and overwrite it.
func incomplete(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%w: %s", ErrDamaged, err.Error())
	}
	return err
}

func loadKey(dir string) (ed25519.PrivateKey, error) {
	der, err := readPEM(dir, keyFile, "PRIVATE KEY")
	if err != nil {
		return nil, err
	}
	key, err := x509.ParsePKCS8PrivateKey(der)
	if err != nil {
		return nil, fmt.Errorf("%w: %s: %w", ErrDamaged, filepath.Join(dir, keyFile), err)
	}
	private, ok := key.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s contains a %T, not an Ed25519 key", filepath.Join(dir, keyFile), key)
	}
	return private, nil
}

func (id *Identity) saveCertificate(der []byte) error {
	return id.save(certFile, "CERTIFICATE", der)
}

func (id *Identity) saveSealingKey(key []byte) error {
	return id.save(sealingFile, "SKEIN SEALING KEY", key)
}

func (id *Identity) save(name, kind string, der []byte) error {
	if id.dir == "" {
		return nil
	}
	return writePEM(id.dir, name, kind, der)
}

func (id *Identity) saveState() error {
	if id.dir == "" {
		return nil
	}
	doc := stateDoc{
		Version: formatVersion, Name: id.name, ClusterID: id.ClusterID(), GossipKeys: id.gossip, Peers: id.peers,
	}
	text, err := json.MarshalIndent(doc, "", "  ")
	if err != nil {
		return fmt.Errorf("marshal identity: %w", err)
	}

	err = writeFile(id.dir, stateFile, append(text, '\n'))
	id.stateUnsaved = err != nil
	return err
}

// stored returns a file of the identity in dir.
func stored(dir, name string) dupfile.File {
	valid := isPEM
	if name == stateFile {
		valid = json.Valid
	}
	return dupfile.File{Dir: privatePaths{}, Name: filepath.Join(dir, name), Valid: valid}
}

func isPEM(text []byte) bool {
	block, _ := pem.Decode(text)
	return block != nil
}

// privatePaths reads only files that no other user can access.
type privatePaths struct{ dupfile.Paths }

func (privatePaths) ReadFile(path string) ([]byte, error) {
	if err := checkPrivate(path, 0); err != nil {
		return nil, err
	}
	return os.ReadFile(path)
}

func readPEM(dir, name, kind string) ([]byte, error) {
	text, err := stored(dir, name).Read()
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil || block.Type != kind {
		return nil, fmt.Errorf("%w: %s contains no %s", ErrDamaged, filepath.Join(dir, name), kind)
	}
	return block.Bytes, nil
}

func writePEM(dir, name, kind string, der []byte) error {
	return writeFile(dir, name, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}))
}

// writeFile replaces a file atomically, even across a power failure.
func writeFile(dir, name string, data []byte) error {
	if err := stored(dir, name).Write(data); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}
	return nil
}
