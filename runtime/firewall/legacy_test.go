package firewall

import (
	"encoding/binary"
	"testing"
)

func FuzzParseLegacy(f *testing.F) {
	rule := make([]byte, entryLen+64)
	binary.NativeEndian.PutUint16(rule[entryTarget:], entryLen)
	binary.NativeEndian.PutUint16(rule[entryNext:], uint16(len(rule)))
	copy(rule[entryLen+targetName:], "ERROR")
	copy(rule[entryLen+targetData:], "DOCKER-USER")
	f.Add(make([]byte, infoLen), rule)
	f.Fuzz(func(_ *testing.T, header, rules []byte) {
		var info [infoLen]byte
		copy(info[:], header)
		parseLegacy(info, rules)
	})
}
