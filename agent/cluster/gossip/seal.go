package gossip

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
)

// magic is the first byte of this package's own datagrams. memberlist's packets start with an
// encryption version, 0 or 1, or with 244 for a label.
const magic = 0xb5

// Datagram layout:
//
//	0      magic
//	1      gossip key ID: the first byte of its SHA-256
//	2:10   session, random for each run of the sender
//	10:18  incarnation of the sender
//	18:26  sequence number
//	26     length of the sender's name, then the name
//	…      encrypted kind and payload, then a 16-byte tag
//
// The header is authenticated as additional data. The encryption key is derived from the gossip
// key, the sender's name and the sender's session. The sequence number can therefore serve as the
// nonce: it never repeats under one key, however many nodes share the gossip key.
const (
	headFixed   = 27
	maxName     = 253
	tagSize     = 16
	maxDatagram = 1280 // small enough to avoid fragmentation
)

// maxKeys is the number of gossip keys that may be valid at once.
const maxKeys = 8

// header is the unencrypted part of a datagram. A header returned by decrypt was written by a
// holder of the gossip key.
type header struct {
	name             []byte // points into the datagram
	incarnation, seq uint64
}

type sealKey struct {
	id     byte
	secret []byte
}

// sealer encrypts and decrypts datagrams. It is safe for concurrent use.
type sealer struct {
	name        string
	incarnation uint64
	session     [8]byte
	seq         atomic.Uint64

	mu   sync.RWMutex
	keys []sealKey // the first key encrypts
	out  cipher.AEAD
	in   map[string]inbound // by sender; added only after a successful decryption
}

// inbound is the derived key for one sender's session.
type inbound struct {
	session [8]byte
	key     byte
	aead    cipher.AEAD
}

func newSealer(name string, incarnation uint64, keys [][]byte) (*sealer, error) {
	if name == "" || len(name) > maxName {
		return nil, fmt.Errorf("node name is %d bytes, must be 1 to %d", len(name), maxName)
	}
	s := &sealer{name: name, incarnation: incarnation}
	_, _ = rand.Read(s.session[:]) // never fails
	return s, s.setKeys(keys)
}

// setKeys replaces the gossip keys. The first key encrypts, and all keys decrypt.
func (s *sealer) setKeys(keys [][]byte) error {
	if len(keys) == 0 || len(keys) > maxKeys {
		return fmt.Errorf("got %d gossip keys, need 1 to %d", len(keys), maxKeys)
	}
	fresh := make([]sealKey, len(keys))
	for i, key := range keys {
		if l := len(key); l != 16 && l != 24 && l != 32 {
			return fmt.Errorf("gossip key is %d bytes, must be 16, 24 or 32", l)
		}
		sum := sha256.Sum256(key)
		fresh[i] = sealKey{id: sum[0], secret: bytes.Clone(key)}
	}
	out, err := derive(fresh[0].secret, s.name, s.session)
	if err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.keys = fresh
	s.out = out
	s.in = map[string]inbound{}
	return nil
}

// nonce returns the part of a datagram's header that is unique for each key.
func nonce(datagram []byte) []byte { return datagram[14:26] }

func derive(secret []byte, name string, session [8]byte) (cipher.AEAD, error) {
	key, err := hkdf.Key(sha256.New, secret, session[:], "skein datagram of "+name, 32)
	if err != nil {
		return nil, fmt.Errorf("derive datagram key: %w", err)
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, fmt.Errorf("derive datagram key: %w", err)
	}
	return cipher.NewGCM(block)
}

// encrypt appends an encrypted datagram to dst, which must not overlap plain. It does not allocate
// if dst has enough capacity.
func (s *sealer) encrypt(dst, plain []byte) []byte {
	seq := s.seq.Add(1)
	s.mu.RLock()
	id := s.keys[0].id
	aead := s.out
	s.mu.RUnlock()
	start := len(dst)
	dst = append(dst, magic, id)
	dst = append(dst, s.session[:]...)
	dst = binary.BigEndian.AppendUint64(dst, s.incarnation)
	dst = binary.BigEndian.AppendUint64(dst, seq)
	dst = append(dst, byte(len(s.name)))
	dst = append(dst, s.name...)
	return aead.Seal(dst, nonce(dst[start:]), plain, dst[start:])
}

var errDecrypt = errors.New("datagram is not encrypted with a known key")

// decrypt authenticates a datagram and decrypts it into scratch[:0]. Keys are derived only for
// senders that known accepts. known is not called for senders with a cached key.
func (s *sealer) decrypt(datagram, scratch []byte, known func(name string) bool) (header, []byte, error) {
	if len(datagram) < headFixed+1+1+tagSize || len(datagram) > maxDatagram || datagram[0] != magic {
		return header{}, nil, errDecrypt
	}
	end := headFixed + int(datagram[headFixed-1])
	if end == headFixed || len(datagram) < end+1+tagSize {
		return header{}, nil, errDecrypt
	}
	h := header{
		name:        datagram[headFixed:end],
		incarnation: binary.BigEndian.Uint64(datagram[10:]),
		seq:         binary.BigEndian.Uint64(datagram[18:]),
	}
	session := [8]byte(datagram[2:10])

	s.mu.RLock()
	in, ok := s.in[string(h.name)]
	keys := s.keys
	s.mu.RUnlock()
	if ok && in.session == session && in.key == datagram[1] {
		if plain, err := in.aead.Open(scratch[:0], nonce(datagram), datagram[end:], datagram[:end]); err == nil {
			return h, plain, nil
		}
	}
	name := string(h.name)
	if !known(name) {
		return header{}, nil, errDecrypt
	}
	for _, key := range keys {
		if key.id != datagram[1] {
			continue
		}
		aead, err := derive(key.secret, name, session)
		if err != nil {
			return header{}, nil, err
		}
		plain, err := aead.Open(scratch[:0], nonce(datagram), datagram[end:], datagram[:end])
		if err != nil {
			continue
		}
		s.mu.Lock()
		if len(s.keys) > 0 && &s.keys[0] == &keys[0] { // the keys have not changed
			s.in[name] = inbound{session: session, key: key.id, aead: aead}
		}
		s.mu.Unlock()
		return h, plain, nil
	}
	return header{}, nil, errDecrypt
}

// forget drops the cached keys of senders for which keep returns false.
func (s *sealer) forget(keep func(name string) bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name := range s.in {
		if !keep(name) {
			delete(s.in, name)
		}
	}
}
