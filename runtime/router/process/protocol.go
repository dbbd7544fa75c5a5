package process

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/network/routestats"
	"github.com/skein-dev/skein/runtime/router"
)

// The supervisor and the router exchange frames over a Unix stream socket. A frame is a 4-byte
// big-endian length followed by JSON; file descriptors are attached to the length. The router
// answers requests in order. The two sides may be from different releases, so operations and JSON
// names must not change.
const (
	maxFrame     = 256 << 20
	maxListeners = 250 // the kernel passes at most 253 descriptors in a message
)

// errInvalid means that a frame was read completely, but could not be decoded.
var errInvalid = errors.New("invalid message")

type operation string

const (
	opHello  operation = "hello"  // returns the router's state and its listening sockets
	opPing   operation = "ping"   // does nothing
	opApply  operation = "apply"  // applies Update
	opListen operation = "listen" // replaces the listeners with Listeners and the attached sockets
	opDrain  operation = "drain"  // closes the listeners, and exits after the last connection
	opStats  operation = "stats"  // returns Stats
	opLedger operation = "ledger" // stores Ledger for the next agent
)

type request struct {
	Op        operation      `json:"op"`
	Update    *router.Update `json:"update,omitempty"`
	Listeners []Listener     `json:"listeners,omitempty"`
	Ledger    *ledger        `json:"ledger,omitempty"`
}

type response struct {
	// Event marks a frame that does not answer a request. It carries Waiting, Draining or the
	// final Stats.
	Event    bool              `json:"event,omitempty"`
	Error    string            `json:"error,omitempty"`
	Hello    *hello            `json:"hello,omitempty"`
	Stats    *routestats.Stats `json:"stats,omitempty"`
	Waiting  []string          `json:"waiting,omitempty"`  // backends that have a waiting request
	Draining bool              `json:"draining,omitempty"` // the router has closed its listeners
}

// hello is the state that a supervisor needs to adopt a router.
type hello struct {
	Build     string         `json:"build"`
	Started   time.Time      `json:"started"`
	Draining  bool           `json:"draining,omitempty"`
	Listeners []Listener     `json:"listeners,omitempty"` // in the order of the attached sockets
	Config    *router.Update `json:"config,omitempty"`
	Ledger    *ledger        `json:"ledger,omitempty"`
}

// A frame is an encoded message. It does not own its descriptors.
type frame struct {
	body []byte
	fds  []int
}

func encode(message any, fds ...int) frame {
	body, err := json.Marshal(message)
	if err != nil {
		panic(err) // messages consist of types that always encode
	}
	return frame{body, fds}
}

func writeFrame(conn *net.UnixConn, f frame) error {
	var rights []byte
	if len(f.fds) > 0 {
		rights = unix.UnixRights(f.fds...)
	}
	header := binary.BigEndian.AppendUint32(nil, uint32(len(f.body)))
	n, _, err := conn.WriteMsgUnix(header, rights, nil)
	if err != nil {
		return err
	}
	_, err = (&net.Buffers{header[n:], f.body}).WriteTo(conn)
	return err
}

// readFrame decodes the next frame into message. The caller must close the returned descriptors.
func readFrame(conn *net.UnixConn, message any) ([]int, error) {
	var header [4]byte
	oob := make([]byte, unix.CmsgSpace(4*maxListeners))
	n, oobn, flags, _, err := conn.ReadMsgUnix(header[:], oob)
	if err != nil {
		return nil, err
	}
	var fds []int
	controls, err := unix.ParseSocketControlMessage(oob[:oobn])
	for i := range controls {
		rights, _ := unix.ParseUnixRights(&controls[i]) // other messages carry no descriptors
		fds = append(fds, rights...)
	}
	if err == nil && flags&unix.MSG_CTRUNC != 0 {
		err = errors.New("cannot receive sockets: too many open files")
	}
	if err == nil {
		err = decodeFrame(io.MultiReader(bytes.NewReader(header[:n]), conn), message)
	}
	if err != nil {
		closeAll(fds)
		return nil, err
	}
	return fds, nil
}

// decodeFrame reads exactly one frame from r. It allocates memory only for data that has arrived.
func decodeFrame(r io.Reader, message any) error {
	var size uint32
	if err := binary.Read(r, binary.BigEndian, &size); err != nil {
		return err
	}
	if size > maxFrame {
		return fmt.Errorf("message of %d bytes exceeds the limit of %d", size, maxFrame)
	}
	var body bytes.Buffer
	if _, err := io.CopyN(&body, r, int64(size)); err != nil {
		return err
	}
	if err := json.Unmarshal(body.Bytes(), message); err != nil {
		return fmt.Errorf("%w: %w", errInvalid, err)
	}
	return nil
}

func closeAll(fds []int) {
	for _, fd := range fds {
		unix.Close(fd)
	}
}

// merge applies u to the full configuration, which may be nil, and returns the result. The result
// shares entries with u, but not maps.
func merge(full, u *router.Update) *router.Update {
	if full == nil {
		full = &router.Update{Reset: true}
	}
	if u.Reset {
		full = &router.Update{Reset: true, Settings: full.Settings}
	}
	if u.Settings != nil {
		full.Settings = u.Settings
	}
	full.Version = u.Version
	mergeMap(&full.Hosts, u.Hosts)
	mergeMap(&full.Backends, u.Backends)
	mergeMap(&full.Secrets, u.Secrets)
	mergeMap(&full.Challenges, u.Challenges)
	return full
}

func mergeMap[V any](full *map[string]*V, changes map[string]*V) {
	for key, value := range changes {
		if value == nil {
			delete(*full, key)
			continue
		}
		if *full == nil {
			*full = map[string]*V{}
		}
		(*full)[key] = value
	}
}
