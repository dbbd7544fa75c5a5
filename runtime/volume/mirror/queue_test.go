package mirror

import (
	"bytes"
	"testing"

	"pgregory.net/rapid"

	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestSendQueueKeepsTheBytesOfItsFrames(t *testing.T) {
	testtier.Check(t, func(t *rapid.T) {
		var queue sendQueue
		var want, got []byte
		pop := func(*rapid.T) {
			if seg := queue.pop(); seg != nil {
				got = append(got, seg.bytes()...)
				seg.release()
			}
		}

		t.Repeat(map[string]func(*rapid.T){
			"push": func(t *rapid.T) {
				size := rapid.IntRange(0, chunkSize).Draw(t, "size")
				f := frame{op: opWrite, a: uint64(len(want)), data: bytes.Repeat([]byte{byte(size)}, size)}
				queue.push(f)
				want = f.append(want)
			},
			"pop": pop,
			"": func(t *rapid.T) {
				if unsent := len(want) - len(got); queue.size != unsent {
					t.Fatalf("the queue's size is %d, want %d", queue.size, unsent)
				}
			},
		})

		for queue.size > 0 {
			pop(t)
		}
		if !bytes.Equal(got, want) {
			t.Fatal("the segments differ from the encoded frames")
		}
	})
}
