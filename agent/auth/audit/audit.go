// Package audit records who changed objects and who read Secrets. Each node keeps the requests that
// it served in two files of bounded size, outside Raft. Entries hold metadata only.
package audit

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/skein-dev/skein/agent/auth/authz"
)

// An Entry describes one request.
type Entry struct {
	Time         time.Time `json:"time"`
	Node         string    `json:"node"` // the node that served the request
	User         string    `json:"user"`
	Description  string    `json:"description,omitempty"` // the description of the user's token
	Impersonator string    `json:"impersonator,omitempty"`
	Verb         string    `json:"verb"`
	Group        string    `json:"group,omitempty"`
	Resource     string    `json:"resource"` // including the subresource
	Namespace    string    `json:"namespace,omitempty"`
	Name         string    `json:"name,omitempty"`
	Code         int       `json:"code"` // HTTP status code
	// Violation describes how the object violates the Pod Security audit level of its namespace,
	// and holds the findings of admission policies.
	Violation string `json:"violation,omitempty"`
}

// Records reports whether an action belongs in the log. Leases, Events and reviews are left out,
// because they are written so often that they would displace everything else.
func Records(a authz.Attributes) bool {
	switch a.Group {
	case "coordination.k8s.io", "events.k8s.io", "authentication.k8s.io", "authorization.k8s.io":
		return false
	}
	if a.Path != "" || a.Group == "" && a.Resource == "events" {
		return false
	}
	exportsData := a.Subresource == "data" || a.Group == authz.APIGroup && a.Resource == authz.ResourceClusterBackups
	return !a.IsRead() || a.IsSecretRead() || a.IsSession() || exportsData
}

const (
	// DefaultFileSize is the usual size limit of each of the two files, in bytes.
	DefaultFileSize = 8 << 20
	// maxField limits each text of an entry, in bytes. Denied requests can contain any text.
	maxField = 320
	// maxViolation is the limit for Entry.Violation.
	maxViolation = 1024
)

// A Log is the audit log of one node. It is safe for concurrent use.
type Log struct {
	path     string
	fileSize int64

	mu sync.Mutex // serializes appending and rotation
}

// New returns a Log that keeps its files in dir, which it creates on first use.
func New(dir string, fileSize int64) *Log {
	return &Log{path: filepath.Join(dir, "audit.log"), fileSize: fileSize}
}

// Append adds an entry. It does not wait for the disk, so a power failure can lose recent entries.
func (l *Log) Append(e Entry) error {
	for _, text := range []*string{&e.User, &e.Description, &e.Impersonator, &e.Verb, &e.Group, &e.Resource, &e.Namespace, &e.Name} {
		if len(*text) > maxField {
			*text = strings.ToValidUTF8((*text)[:maxField], "")
		}
	}
	e.Violation = strings.ToValidUTF8(e.Violation[:min(len(e.Violation), maxViolation)], "")
	line, err := json.Marshal(e)
	if err != nil {
		return fmt.Errorf("encode audit entry: %w", err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch info, statErr := os.Stat(l.path); {
	case statErr != nil:
		err = os.MkdirAll(filepath.Dir(l.path), 0o700)
	case info.Size()+int64(len(line)) >= l.fileSize:
		err = l.rotate()
	}
	if err != nil {
		return err
	}
	f, err := os.OpenFile(l.path, os.O_WRONLY|os.O_APPEND|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = f.Write(append(line, '\n'))
	return errors.Join(err, f.Close())
}

// Read returns the newest entries that match, at most limit, oldest first.
func (l *Log) Read(limit int, match func(*Entry) bool) ([]Entry, error) {
	files, err := l.open()
	defer func() {
		for _, f := range files {
			_ = f.Close() // only read
		}
	}()
	if err != nil {
		return nil, err
	}
	var out []Entry
	for _, f := range files {
		for r := bufio.NewReader(f); ; {
			line, err := r.ReadBytes('\n')
			if errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				return nil, err
			}
			var e Entry
			if json.Unmarshal(line, &e) != nil || !match(&e) { // a crash or a full disk can damage a line
				continue
			}

			out = append(out, e)
			if len(out) > limit {
				out = out[1:]
			}
		}
	}
	return out, nil
}

// open opens the files that exist, oldest first.
func (l *Log) open() (files []*os.File, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, path := range []string{l.path + ".1", l.path} {
		f, err := os.Open(path)
		if err == nil {
			files = append(files, f)
		} else if !errors.Is(err, fs.ErrNotExist) {
			return files, err
		}
	}
	return files, nil
}
