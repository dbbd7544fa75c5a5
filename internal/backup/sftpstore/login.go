package sftpstore

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/ssh"
)

const loginTimeout = 20 * time.Second

// ErrKeyRefused reports that the server has not let a Login's key in.
var ErrKeyRefused = errors.New("the server does not accept the cluster's key")

// A HostKey identifies a server.
type HostKey struct {
	Type        string `json:"type,omitempty"` // such as "ssh-ed25519"
	Fingerprint string `json:"fingerprint"`    // as ssh-keygen -l prints it
}

// A HostKeyError reports that a server has another key than the expected one.
type HostKeyError struct{ Want, Got HostKey }

func (e *HostKeyError) Error() string {
	return fmt.Sprintf("the server has the %s host key %s instead of %s", e.Got.Type, e.Got.Fingerprint, e.Want.Fingerprint)
}

// A Login logs in with a key, and needs no ssh program.
type Login struct {
	Location Location
	Key      ed25519.PrivateKey
	HostKey  HostKey
	// DialTCP opens the network connection.
	DialTCP func(ctx context.Context, network, address string) (net.Conn, error)
}

// AuthorizedKey returns the line of authorized_keys that allows a key to use SFTP and nothing else.
func AuthorizedKey(key ed25519.PrivateKey) (string, error) {
	public, err := ssh.NewPublicKey(key.Public())
	if err != nil {
		return "", err
	}
	text := strings.TrimSpace(string(ssh.MarshalAuthorizedKey(public)))
	return `restrict,command="internal-sftp" ` + text + " skein-backups", nil
}

// Dial is a Dialer. It requires l.HostKey.
func (l Login) Dial(ctx context.Context) (io.ReadWriteCloser, error) {
	if l.HostKey.Fingerprint == "" {
		return nil, errors.New("the server's host key is unknown")
	}
	conn, _, err := l.connect(ctx)
	return conn, err
}

// Try logs in and out, and returns the server's key, even if the login fails. It accepts any key if
// l.HostKey is zero.
func (l Login) Try(ctx context.Context) (HostKey, error) {
	conn, key, err := l.connect(ctx)
	if err == nil {
		conn.Close()
	}
	return key, err
}

func (l Login) connect(ctx context.Context) (_ io.ReadWriteCloser, seen HostKey, _ error) {
	signer, err := ssh.NewSignerFromKey(l.Key)
	if err != nil {
		return nil, seen, err
	}
	ctx, cancel := context.WithTimeout(ctx, loginTimeout)
	defer cancel()
	tcp, err := l.DialTCP(ctx, "tcp", l.Location.Address())
	if err != nil {
		return nil, seen, err
	}
	stop := context.AfterFunc(ctx, func() { tcp.Close() })
	defer stop()

	keys := make(chan HostKey, 1) // the callback also runs for later key exchanges
	watched := &watchedConn{Conn: tcp}
	conn, channels, requests, err := ssh.NewClientConn(watched, l.Location.Address(), &ssh.ClientConfig{
		User: l.Location.User, Auth: []ssh.AuthMethod{ssh.PublicKeys(signer)}, HostKeyAlgorithms: l.hostKeyAlgorithms(),
		HostKeyCallback: func(_ string, _ net.Addr, key ssh.PublicKey) error {
			got := HostKey{Type: key.Type(), Fingerprint: ssh.FingerprintSHA256(key)}
			select {
			case keys <- got:
			default:
			}
			if l.HostKey.Fingerprint != "" && got.Fingerprint != l.HostKey.Fingerprint {
				return &HostKeyError{Want: l.HostKey, Got: got}
			}
			return nil
		},
	})
	select {
	case seen = <-keys:
	default:
	}

	if mismatch, ok := errors.AsType[*HostKeyError](err); ok {
		return nil, seen, mismatch
	}
	switch {
	case err == nil:
	case ctx.Err() != nil:
		return nil, seen, fmt.Errorf("log in: %w", ctx.Err())
	case seen.Fingerprint != "" && !watched.broken.Load(): // the library has no type for this error
		return nil, seen, ErrKeyRefused
	default:
		return nil, seen, fmt.Errorf("log in: %v", err) //nolint:errorlint // io.EOF must not look like the end of a file
	}

	client := ssh.NewClient(conn, channels, requests)
	stream, err := startSubsystem(client)
	if err != nil {
		tcp.Close()
		return nil, seen, fmt.Errorf("start SFTP: %v", err) //nolint:errorlint // as above
	}
	return stream, seen, nil
}

// hostKeyAlgorithms prefers the type of the pinned key, because a server has one key of each type.
func (l Login) hostKeyAlgorithms() []string {
	all := []string{ssh.KeyAlgoED25519, ssh.KeyAlgoECDSA256, ssh.KeyAlgoECDSA384, ssh.KeyAlgoECDSA521, ssh.KeyAlgoRSASHA512, ssh.KeyAlgoRSASHA256}
	isOther := func(algorithm string) bool {
		if l.HostKey.Type == ssh.KeyAlgoRSA {
			return !strings.HasPrefix(algorithm, "rsa-")
		}
		return algorithm != l.HostKey.Type
	}
	pinned := slices.DeleteFunc(slices.Clone(all), isOther)
	return append(pinned, slices.DeleteFunc(all, func(algorithm string) bool { return !isOther(algorithm) })...)
}

func startSubsystem(client *ssh.Client) (io.ReadWriteCloser, error) {
	session, err := client.NewSession()
	if err != nil {
		return nil, err
	}
	in, err := session.StdinPipe()
	if err != nil {
		return nil, err
	}
	out, err := session.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := session.RequestSubsystem("sftp"); err != nil {
		return nil, err
	}

	return struct {
		io.Reader
		io.Writer
		io.Closer
	}{out, in, client}, nil
}

// A watchedConn records whether the server or the network has ended the connection.
type watchedConn struct {
	net.Conn
	broken atomic.Bool
}

func (c *watchedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && !errors.Is(err, net.ErrClosed) {
		c.broken.Store(true)
	}
	return n, err
}
