package identity

import (
	"context"
	"crypto"
	"crypto/ecdsa"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strconv"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/proto"

	"github.com/skein-dev/skein/internal/storage/dupfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

// A Generation identifies one incarnation of a cluster. The first generation is the zero value.
// Each later one starts when a user recovers a cluster that has permanently lost quorum. It is
// signed with the cluster's CA key, which only voters can unseal. Only a voter can therefore create
// a generation, and a node can accept a newer generation from any source.
//
// Nodes of different generations cannot communicate: the generation is part of every node
// protocol's name, so both ends reject the connection before reading anything else.
type Generation struct {
	Number  uint64 // number of recoveries so far
	Lineage string // identifies the Raft log; starts with Number
	Node    string // node that ran the recovery
	At      time.Time

	signed []byte // skeinv1.SignedEpoch
}

// generationPurpose separates generation signatures from signatures of other data.
const generationPurpose = "skein epoch\n"

// BeginGeneration creates and signs the generation that follows old.
func BeginGeneration(ca *Authority, old Generation, node string, at time.Time) (Generation, error) {
	e := Generation{Number: old.Number + 1, Node: node, At: at.Truncate(time.Second)}
	e.Lineage = strconv.FormatUint(e.Number, 10) + "." + rand.Text()
	body, err := proto.Marshal(&skeinv1.Epoch{
		ClusterId: ca.ClusterID(), Generation: e.Number, Lineage: e.Lineage, Node: node, TimeUnix: e.At.Unix(),
	})
	if err != nil {
		return e, fmt.Errorf("encode generation: %w", err)
	}
	sum := sha256.Sum256(append([]byte(generationPurpose), body...))
	signature, err := ca.key.Sign(rand.Reader, sum[:], nil)
	if err != nil {
		return e, fmt.Errorf("sign generation: %w", err)
	}
	e.signed, err = proto.Marshal(&skeinv1.SignedEpoch{Epoch: body, Signature: signature})
	return e, err
}

// Newer reports whether e supersedes other. If two generations were started concurrently, neither
// is newer, and a user must start a third.
func (e Generation) Newer(other Generation) bool { return e.Number > other.Number }

// Proto returns the wire form of the generation, or nil for the first generation.
func (e Generation) Proto() *skeinv1.SignedEpoch {
	if e.Number == 0 {
		return nil
	}
	var out skeinv1.SignedEpoch
	if err := proto.Unmarshal(e.signed, &out); err != nil {
		return nil // unreachable: e.signed is known to be valid
	}
	return &out
}

// suffix returns the string that the generation appends to node protocol names.
func (e Generation) suffix() string {
	if e.Number == 0 {
		return ""
	}
	return "@" + e.Lineage
}

// maxLineage limits the length of a lineage, which is part of an ALPN name.
const maxLineage = 64

// CheckGeneration parses a generation received from a peer and verifies the CA's signature.
func (id *Identity) CheckGeneration(signed *skeinv1.SignedEpoch) (Generation, error) {
	if signed == nil {
		return Generation{}, nil
	}
	pub, ok := id.ca.PublicKey.(*ecdsa.PublicKey)
	sum := sha256.Sum256(append([]byte(generationPurpose), signed.GetEpoch()...))
	if !ok || !ecdsa.VerifyASN1(pub, sum[:], signed.GetSignature()) {
		return Generation{}, errors.New("generation is not signed by this cluster's CA")
	}
	var body skeinv1.Epoch
	if err := proto.Unmarshal(signed.GetEpoch(), &body); err != nil {
		return Generation{}, fmt.Errorf("decode generation: %w", err)
	}
	if body.GetClusterId() != id.ClusterID() || body.GetGeneration() == 0 || body.GetLineage() == "" || len(body.GetLineage()) > maxLineage {
		return Generation{}, errors.New("generation is invalid or belongs to another cluster")
	}
	e := Generation{Number: body.GetGeneration(), Lineage: body.GetLineage(), Node: body.GetNode(), At: time.Unix(body.GetTimeUnix(), 0)}
	var err error
	e.signed, err = proto.Marshal(signed)
	return e, err
}

// storedGeneration returns the file of a generation. Its signature serves as its checksum.
func (id *Identity) storedGeneration(path string) dupfile.File {
	f := dupfile.At(path, func(data []byte) bool {
		_, err := id.decodeGeneration(data)
		return err == nil
	})
	f.Bare = true
	return f
}

func (id *Identity) decodeGeneration(data []byte) (Generation, error) {
	var signed skeinv1.SignedEpoch
	if err := proto.Unmarshal(data, &signed); err != nil {
		return Generation{}, err
	}
	return id.CheckGeneration(&signed)
}

// LoadGeneration reads a file written by SaveGeneration. A missing file means the first generation.
func (id *Identity) LoadGeneration(path string) (Generation, error) {
	data, err := id.storedGeneration(path).Read()
	if errors.Is(err, fs.ErrNotExist) {
		return Generation{}, nil
	}
	if err != nil {
		return Generation{}, fmt.Errorf("read cluster generation: %w", err)
	}
	e, err := id.decodeGeneration(data)
	if err != nil {
		return e, fmt.Errorf("%s: %w", path, err)
	}
	return e, nil
}

// RepairGeneration is like Repair for a file written by SaveGeneration.
func (id *Identity) RepairGeneration(path string, log *slog.Logger) {
	id.storedGeneration(path).Repair(log)
}

// SaveGeneration writes a generation to a file atomically. It writes nothing for the first
// generation.
func SaveGeneration(path string, e Generation) error {
	if e.Number == 0 {
		return nil
	}

	f := dupfile.File{Dir: dupfile.Paths{}, Name: path, Bare: true}
	if err := f.Write(e.signed); err != nil {
		return fmt.Errorf("write %s: %w", filepath.Base(path), err)
	}
	return nil
}

// SetGeneration restricts this node to peers of the given generation. Call it before opening the
// port.
func (id *Identity) SetGeneration(e Generation) { id.generation.Store(&e) }

// Generation returns the generation that this node belongs to.
func (id *Identity) Generation() Generation {
	if e := id.generation.Load(); e != nil {
		return *e
	}
	return Generation{}
}

// GenerationReply is a peer's response to QueryGeneration.
type GenerationReply struct {
	Epoch   Generation // the peer's generation; signature verified
	Removed bool       // the peer is the leader, and no Node has this node's name and key
	Leader  string     // the leader's address, if known and not the peer itself

	By  string // the peer's name, from its certificate
	Key crypto.PublicKey
}

// QueryGeneration asks the node at addr for its generation, and whether this node is still in its
// cluster. Any node of the cluster can be queried, regardless of generation. QueryGeneration
// verifies only that the CA signed the peer's certificate. The caller must check that the peer is
// still a member before trusting any part of the reply except the generation.
func (id *Identity) QueryGeneration(ctx context.Context, addr string, base DialFunc) (GenerationReply, error) {
	j := joinAttempt{addr: addr, key: id.key, name: id.name, cert: id.cert.Load(), ca: caSum(id.ca.Raw), now: id.now}
	conn, err := dialTLS(ctx, base, addr, j.config())
	if err != nil {
		return GenerationReply{}, fmt.Errorf("query generation of %s: %w", addr, err)
	}
	wrapped := newConn(conn, ProtoJoin, nil)
	defer wrapped.abort() // the response is fully read or no longer needed
	transport := singleConnTransport(wrapped)
	defer transport.CloseIdleConnections()
	client := skeinv1connect.NewJoinServiceClient(connect.NewClient(connecthttp.NewTransport(
		newHTTPClient(transport), "http://"+ServerName, connecthttp.WithReadMaxBytes(16<<10))))
	res, err := client.Epoch(ctx, &skeinv1.EpochRequest{Node: id.name})
	if err != nil {
		return GenerationReply{}, fmt.Errorf("query generation of %s: %w", addr, err)
	}
	reply := GenerationReply{Removed: res.GetRemoved(), Leader: res.GetLeader(), Key: wrapped.PeerKey()}
	reply.By = conn.ConnectionState().PeerCertificates[0].Subject.CommonName
	reply.Epoch, err = id.CheckGeneration(res.GetEpoch())
	return reply, err
}
