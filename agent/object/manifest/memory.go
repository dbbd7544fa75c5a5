package manifest

import (
	"context"
	"encoding/json"

	"github.com/skein-dev/skein/agent/object/inflight"
	"github.com/skein-dev/skein/agent/object/inputsize"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// A meter reserves the memory for a file as its documents are read. A file may be read several
// times, so only the largest amounts count. A nil meter has no limits.
type meter struct {
	ctx context.Context

	parser, objects int   // the bytes that have been reserved for each
	err             error // the first refusal
}

// parse is called before data is parsed.
func (m *meter) parse(data []byte) error {
	if m == nil {
		return nil
	}
	// The parser holds one document at a time.
	if need := min(inputsize.ParseMemory(data), inputsize.MaxMemory); m.err == nil && need > m.parser {
		m.err = inflight.From(m.ctx).Wait(m.ctx, need-m.parser)
		m.parser = need
	}
	return m.err
}

// decode is called with the memory that the documents so far will need.
func (m *meter) decode(need int) error {
	if m == nil {
		return nil
	}
	if m.err == nil && need > m.objects {
		m.err = inflight.From(m.ctx).Reserve(m.ctx, need-m.objects)
		m.objects = need
	}
	return m.err
}

// ReservePatch waits until the request in ctx may use the memory to patch the object in row, which
// may be nil. It leaves the errors in the patch to [Patch].
func ReservePatch(ctx context.Context, row *state.Row, req *skeinv1.PatchRequest) error {
	claim := inflight.From(ctx)
	memory := 0
	for _, text := range [][]byte{req.GetMergePatch(), req.GetStrategicPatch(), req.GetJsonPatch(), req.GetEdit().GetBefore(), req.GetEdit().GetAfter()} {
		m := &meter{ctx: ctx}
		docs, _ := read(text, m)
		if m.err != nil {
			return m.err
		}
		for _, doc := range docs {
			size := doc.size()
			memory += size.PatchMemory() - size.Memory()
		}
	}
	if err := claim.Reserve(ctx, memory); err != nil {
		return err
	}

	memory = 0
	if row != nil {
		live := inputsize.JSON(row.Body)
		memory = live.PatchMemory()
	}
	if text := req.GetJsonPatch(); len(text) > 0 {
		more := inputsize.MaxMemory // the worst case
		if size := inputsize.JSON(text); size.Values <= maxNodes && json.Valid(text) {
			more, _ = inputsize.JSONPatch(text)
		}
		memory += more
	}
	return claim.Wait(ctx, memory)
}
