package firewall

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/skein-dev/skein/internal/network/packetfilter"
)

// Socket options and layouts of linux/netfilter_ipv4/ip_tables.h.
const (
	iptGetInfo    = 64
	iptGetEntries = 65

	// struct ipt_getinfo
	infoHookEntry = 36 // array indexed by hook: offset of the chain's first rule
	infoUnderflow = 56 // array indexed by hook: offset of the chain's policy
	infoSize      = 80
	infoLen       = 84

	// struct ipt_get_entries, whose rules are aligned like a long
	entriesSize  = 32
	entriesRules = 32 + int(unsafe.Sizeof(uintptr(0)))

	// struct ipt_entry
	entryTarget   = 88
	entryNext     = 90
	entryCounters = 96
	entryLen      = 112

	// struct xt_entry_target
	targetName = 2
	targetData = 32

	verdictDrop = 0xffffffff // -NF_DROP - 1
)

// legacyChains lists the chains of the legacy iptables "filter" table, if it is in use.
func legacyChains() ([]chain, error) {
	info, rules, err := readLegacy()
	if rules == nil {
		return nil, err
	}
	return parseLegacy(info, rules), nil
}

// legacyChecksum returns a value that changes with the legacy "filter" table. It is 0 if the table is
// not in use.
func legacyChecksum() (uint32, error) {
	_, rules, err := readLegacy()
	for at := 0; at+entryLen <= len(rules); {
		clear(rules[at+entryCounters : at+entryLen])
		at += max(int(binary.NativeEndian.Uint16(rules[at+entryNext:])), entryLen)
	}
	return crc32.ChecksumIEEE(rules), err
}

// readLegacy returns the header and the rules of the legacy "filter" table, if it is in use.
func readLegacy() (info [infoLen]byte, rules []byte, _ error) {
	if !packetfilter.HasLegacyFilter("iptables") { // querying the table would create it
		return info, nil, nil
	}
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_RAW)
	if err != nil {
		return info, nil, fmt.Errorf("open iptables: %w", err)
	}
	defer unix.Close(fd)

	if err := queryFilterTable(fd, iptGetInfo, info[:]); err != nil {
		return info, nil, err
	}
	size := binary.NativeEndian.Uint32(info[infoSize:])
	entries := make([]byte, entriesRules+int(size))
	binary.NativeEndian.PutUint32(entries[entriesSize:], size)
	if err := queryFilterTable(fd, iptGetEntries, entries); err != nil {
		return info, nil, err
	}
	return info, entries[entriesRules:], nil
}

func queryFilterTable(fd, option int, buf []byte) error {
	copy(buf, "filter")
	n := uint32(len(buf))
	_, _, errno := unix.Syscall6(unix.SYS_GETSOCKOPT, uintptr(fd), unix.SOL_IP, uintptr(option), uintptr(unsafe.Pointer(&buf[0])), uintptr(unsafe.Pointer(&n)), 0)
	if errno != 0 {
		return fmt.Errorf("read iptables: %w", errno)
	}
	return nil
}

// parseLegacy returns the user-defined chains of a table. It also returns the INPUT and FORWARD
// chains if they have rules or a drop policy.
func parseLegacy(info [infoLen]byte, rules []byte) []chain {
	var out []chain
	for at := 0; at+entryLen <= len(rules); {
		target, next := int(binary.NativeEndian.Uint16(rules[at+entryTarget:])), int(binary.NativeEndian.Uint16(rules[at+entryNext:]))
		if next < entryLen || at+next > len(rules) || target+targetData+4 > next {
			break
		}
		name := unix.ByteSliceToString(rules[at+target+targetName : at+target+targetData])
		data := rules[at+target+targetData : at+next]
		c := chain{family: "ip", table: "filter", legacy: true}
		if name == "ERROR" { // marks the start of a user-defined chain
			c.name = unix.ByteSliceToString(data)
			out = append(out, c)
		}
		for _, base := range []struct {
			name   string
			hook   hook
			number int
		}{{"INPUT", inputHook, unix.NF_INET_LOCAL_IN}, {"FORWARD", forwardHook, unix.NF_INET_FORWARD}} {
			first, policy := binary.NativeEndian.Uint32(info[infoHookEntry+4*base.number:]), binary.NativeEndian.Uint32(info[infoUnderflow+4*base.number:])
			c.name = base.name
			c.hook = base.hook
			c.drops = binary.NativeEndian.Uint32(data) == verdictDrop
			if at == int(policy) && (c.drops || first != policy) {
				out = append(out, c)
			}
		}
		at += next
	}
	return out
}
