package loadbalancer

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"

	"github.com/google/nftables"
	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// Check reads the table from the kernel and describes how it differs from what was written.
func (t *Table) Check(ctx context.Context) ([]string, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	return t.check()
}

// Repair replaces the table if another program has changed it, and reports whether it did.
func (t *Table) Repair(ctx context.Context) (repaired bool, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := ctx.Err(); err != nil {
		return false, err
	}
	if t.layout == nil {
		return false, nil
	}
	problems, err := t.check()
	if err == nil && len(problems) == 0 && t.inSync {
		return false, nil
	}
	return true, t.replace(t.fullConfigAfter(Change{}))
}

func (t *Table) check() ([]string, error) {
	if t.layout == nil {
		return []string{"table " + Name + " has not been written yet"}, nil
	}
	var problems []string
	for chain, want := range t.layout.ruleCount {
		rules, err := t.conn.GetRules(t.layout.table, chain)
		if isNotExist(err) {
			return []string{"table " + Name + " is missing or incomplete"}, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read chain %s: %w", chain.Name, err)
		}
		if len(rules) != want {
			problems = append(problems, fmt.Sprintf("chain %s has %d rules, want %d", chain.Name, len(rules), want))
		}
	}
	for set, want := range t.expected() {
		elements, err := t.conn.GetSetElements(set)
		if isNotExist(err) {
			return append(problems, "set "+set.Name+" is missing"), nil
		}
		if err != nil {
			return nil, fmt.Errorf("read set %s: %w", set.Name, err)
		}
		extra := 0
		changed := 0
		seen := make(map[string]bool, len(elements))
		for _, e := range elements {
			if seen[string(e.Key)] {
				continue // a dump can contain duplicates while the kernel resizes the set
			}
			seen[string(e.Key)] = true
			val, ok := want[string(e.Key)]
			switch {
			case !ok:
				extra++
			case set.Interval && !bytes.Equal(e.KeyEnd, val), set.IsMap && !bytes.Equal(elementValue(e, set), val):
				changed++
			}
			delete(want, string(e.Key))
		}
		if extra+changed+len(want) > 0 {
			problems = append(problems, fmt.Sprintf("set %s has %d missing, %d extra and %d changed elements", set.Name, len(want), extra, changed))
		}
	}
	return problems, nil
}

// elementValue returns the value of a map element. For a verdict, that is the name of the chain.
func elementValue(e nftables.SetElement, set *nftables.Set) []byte {
	if set.DataType != nftables.TypeVerdict {
		return e.Val
	}
	attrs, err := netlink.UnmarshalAttributes(e.Val) // the library does not decode verdicts
	if err != nil {
		return nil
	}
	for _, a := range attrs {
		if a.Type == unix.NFTA_VERDICT_CHAIN {
			return bytes.TrimRight(a.Data, "\x00")
		}
	}
	return nil
}

func isNotExist(err error) bool { return errors.Is(err, unix.ENOENT) || errors.Is(err, fs.ErrNotExist) }

// expected returns the elements that each set should have.
func (t *Table) expected() map[*nftables.Set]map[string][]byte {
	l := t.layout
	out := map[*nftables.Set]map[string][]byte{l.svc: {}, l.nodeport: {}, l.counts: {}, l.eps: {}, l.dispatch: {}, l.restricted: {}, l.clients: {}, l.allPorts: {}, l.hosts: {}, l.relayed: {}}
	for count, chain := range l.special() {
		out[l.dispatch][string(number(count))] = []byte(chain.Name)
	}
	for count, chain := range l.chains {
		out[l.dispatch][string(number(count))] = []byte(chain.Name)
	}
	for f, fe := range t.frontends {
		set, key := t.frontendKey(f)
		out[set][string(key)] = number(fe.id)
		out[l.counts][string(number(fe.id))] = number(fe.count)
		if fe.service.Relayed {
			out[l.relayed][string(number(fe.id))] = nil
		}
		if len(fe.service.Sources) > 0 {
			out[l.restricted][string(number(fe.id))] = nil
			maps.Copy(out[l.clients], clientKeys(fe.id, fe.service.Sources))
		}
		for i, e := range fe.slots {
			set, key, val := t.slot(f, fe.id, i, e)
			out[set][string(key)] = val
		}
	}
	for set, elems := range t.elems {
		out[set] = map[string][]byte{}
		for key, val := range elems {
			out[set][key] = val
		}
	}
	return out
}
