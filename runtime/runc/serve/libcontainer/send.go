//go:build runcserve

// This file is compiled into runc's package of the same path: see ../serve.go and ../hooks.sed.

package libcontainer

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"io"

	"github.com/opencontainers/runc/internal/wire"
	"github.com/opencontainers/runc/libcontainer/utils"
)

// A configuration in package wire's format follows a header: a zero, with which no JSON begins, and
// its length in four bytes.
const wireHeader = 5

// sendConfig writes what "runc init" is to do.
func sendConfig(w io.Writer, config *initConfig) error {
	if Resident {
		if b, err := wire.Append(make([]byte, wireHeader, 16<<10), config); err == nil {
			binary.NativeEndian.PutUint32(b[1:], uint32(len(b)-wireHeader))
			_, err = w.Write(b)
			return err
		}
	}
	return utils.WriteJSON(w, config)
}

// receiveConfig reads it in either format.
func receiveConfig(r io.Reader, decoder func(io.Reader) *json.Decoder, config *initConfig) error {
	header := make([]byte, wireHeader)
	if _, err := io.ReadFull(r, header); err != nil {
		return err
	}
	if header[0] != 0 {
		return decoder(io.MultiReader(bytes.NewReader(header), r)).Decode(config)
	}
	b := make([]byte, binary.NativeEndian.Uint32(header[1:]))
	if _, err := io.ReadFull(r, b); err != nil {
		return err
	}
	return wire.Decode(b, config)
}
