// Package readiness gossips the readiness of a node's Pods while the node cannot report to a
// leader. Nothing can be committed without a leader, but a Pod that fails its probes must still
// stop receiving requests. Each node reports only its own Pods and signs the report, so a node
// cannot affect the routing of requests to other nodes' Pods.
package readiness

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"
)

// A Report lists a node's Pods whose readiness differs from the committed state.
type Report struct{ ready, unready []podHash }

// A podHash is a truncated hash of a Pod's UID. It identifies the Pod within one node.
type podHash [6]byte

func hashUID(uid types.UID) (m podHash) {
	sum := sha256.Sum256([]byte(uid))
	copy(m[:], sum[:])
	return m
}

// NewReport returns a Report of Pods that have become ready and unready.
func NewReport(ready, unready []types.UID) Report {
	return Report{ready: hashUIDs(ready), unready: hashUIDs(unready)}
}

func hashUIDs(uids []types.UID) []podHash {
	var out []podHash
	for _, uid := range uids {
		out = append(out, hashUID(uid))
	}
	slices.SortFunc(out, func(a, b podHash) int { return bytes.Compare(a[:], b[:]) })
	return out
}

// Ready reports whether a Pod is ready, given its committed readiness.
func (r Report) Ready(uid types.UID, committed bool) bool {
	if committed {
		return len(r.unready) == 0 || !slices.Contains(r.unready, hashUID(uid))
	}
	return len(r.ready) > 0 && slices.Contains(r.ready, hashUID(uid))
}

// Empty reports whether the Report lists no Pods.
func (r Report) Empty() bool { return len(r.ready)+len(r.unready) == 0 }

// Equal reports whether two Reports are the same.
func (r Report) Equal(o Report) bool {
	return slices.Equal(r.ready, o.ready) && slices.Equal(r.unready, o.unready)
}

// claimLength is the maximum number of bytes that signing adds.
const claimLength = 128

// domain separates report signatures from signatures of other data.
const domain = "readiness\x00"

// encode serializes and signs the report in at most limit bytes. If the report does not fit, ready
// Pods are dropped before unready ones.
func (r Report) encode(at time.Time, sign func([]byte) []byte, limit int) []byte {
	capacity := (limit - claimLength - 9) / len(podHash{})
	unready := r.unready[:min(len(r.unready), capacity, 255)]
	ready := r.ready[:min(len(r.ready), capacity-len(unready))]
	b := binary.BigEndian.AppendUint64(nil, uint64(at.UnixNano()))
	b = append(b, byte(len(unready)))
	for _, m := range slices.Concat(unready, ready) {
		b = append(b, m[:]...)
	}
	claim := sign(append([]byte(domain), b...))
	return append(append(b, claim...), byte(len(claim)))
}

var errInvalidReport = errors.New("invalid readiness report")

// parse verifies and decodes a report, and returns it with its timestamp.
func parse(data []byte, verify func(message, claim []byte) bool) (Report, uint64, error) {
	if len(data) < 10 || len(data) < 10+int(data[len(data)-1]) {
		return Report{}, 0, errInvalidReport
	}
	end := len(data) - 1 - int(data[len(data)-1])
	body, claim := data[:end], data[end:len(data)-1]
	list := body[9:]
	numUnready := int(body[8])
	if len(list)%len(podHash{}) != 0 || numUnready > len(list)/len(podHash{}) || !verify(append([]byte(domain), body...), claim) {
		return Report{}, 0, errInvalidReport
	}
	var all []podHash
	for m := range slices.Chunk(list, len(podHash{})) {
		all = append(all, podHash(m))
	}
	return Report{unready: all[:numUnready:numUnready], ready: all[numUnready:]}, binary.BigEndian.Uint64(body), nil
}
