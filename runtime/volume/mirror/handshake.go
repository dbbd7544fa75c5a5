package mirror

import (
	"encoding/json"
	"fmt"
	"net"
	"time"
)

// version is the version of the protocol. New fields in a Hello or a welcome need no new version.
const version = 1

// A Hello starts a connection. It names everything that both ends must agree on, because addresses
// and node names are reused.
type Hello struct {
	Version    int    `json:"version"`
	Volume     string `json:"volume"`
	Generation uint64 `json:"generation"`
	Epoch      uint64 `json:"epoch"`
	From       string `json:"from"` // image ID
	To         string `json:"to"`   // image ID
	Size       int64  `json:"size"`
	Checkpoint uint64 `json:"checkpoint"`
	// Lease is true for the connection that renews the lease. It is separate, so that renewals
	// never wait behind data.
	Lease bool `json:"lease,omitempty"`

	// Transfer is true for a connection that copies one snapshot.
	Transfer bool `json:"transfer,omitempty"`
	// Reverted identifies a revert of the last day, if the primary had one.
	Reverted string `json:"reverted,omitempty"`
	// Snapshots is always true. A mirror of 0.7.0 requires it.
	Snapshots bool `json:"snapshots,omitempty"`
	// Stale is true if the primary's record says that the mirror is not in sync.
	Stale bool `json:"stale,omitempty"`
}

// A welcome answers a Hello.
type welcome struct {
	Refusal string `json:"refusal,omitempty"`
	// Deposed is true if the refusal is due to a later epoch.
	Deposed bool `json:"deposed,omitempty"`
	// Full is true if the refusal is due to a full disk. Flushes need not wait for a reconnect then.
	Full bool `json:"full,omitempty"`

	// These fields describe the mirror's image. They are set only on a data connection.
	Blank      bool          `json:"blank,omitempty"`
	Checkpoint uint64        `json:"checkpoint,omitempty"`
	SinceScrub time.Duration `json:"sinceScrub,omitempty"`
	Dirty      bitmap        `json:"dirty,omitempty"`
	Allocated  bitmap        `json:"allocated,omitempty"`

	// These fields are always true. A primary of 0.7.0 requires them. Verifies identifies a mirror of 0.7.0 or
	// later.
	Saves     bool `json:"saves,omitempty"`
	Snapshots bool `json:"snapshots,omitempty"`
	Packed    bool `json:"packed,omitempty"`
	Transfers bool `json:"transfers,omitempty"`
	Verifies  bool `json:"verifies,omitempty"`
}

// ReadHello reads the first message of a connection that another node has opened.
func ReadHello(conn net.Conn) (Hello, error) {
	var hello Hello
	err := readMessage(conn, opHello, &hello)
	return hello, err
}

// Refuse answers a Hello for which there is no Copy.
func Refuse(conn net.Conn, reason string) error {
	return writeMessage(conn, opWelcome, welcome{Refusal: reason})
}

// writeMessage sends a Hello or a welcome.
func writeMessage(conn net.Conn, kind op, message any) error {
	body, err := json.Marshal(message)
	if err != nil {
		return err
	}
	return writeFrame(conn, frame{op: kind, data: body})
}

// readMessage reads a Hello or a welcome. It uses no buffer, so the frames that follow stay unread.
func readMessage(conn net.Conn, kind op, message any) error {
	_ = conn.SetReadDeadline(time.Now().Add(handshakeTimeout)) // if this fails, so does the read
	reader := frameReader{src: conn}
	f, err := reader.next()
	if err != nil {
		return err
	}

	if f.op != kind {
		return fmt.Errorf("%w: the connection starts with a frame of type %d", errProtocol, f.op)
	}
	if err := json.Unmarshal(f.data, message); err != nil {
		return fmt.Errorf("%w: %w", errProtocol, err)
	}

	return conn.SetReadDeadline(time.Time{})
}
