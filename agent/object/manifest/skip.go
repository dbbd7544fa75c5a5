package manifest

import (
	"context"
)

// ParseApplied is like Parse, but also returns the number of List items that it skipped because the
// cluster generates them, and a message for each object that it skipped because the object would
// have no effect. It accepts objects of the kinds that custom finds, which may be nil. It reserves
// the memory for the objects from the claim in ctx; see package inflight.
func ParseApplied(ctx context.Context, filename string, data []byte, namespace string, custom CustomKinds) (out []Manifest, generated int, skipped []string, err error) {
	p := parser{file: filename, namespace: namespace, custom: custom, meter: &meter{ctx: ctx}}
	if err := p.parse(data); err != nil {
		return nil, 0, nil, err
	}
	return p.out, p.generated, p.skippedMessages(), nil
}

func (p *parser) skippedMessages() (msgs []string) {
	for _, e := range p.skipped {
		msgs = append(msgs, e.Error())
	}
	return msgs
}

// ParseSupported is like ParseApplied, but skips unsupported objects and fields if the remaining
// objects behave the same without them. skipped has a message for each skipped object; [Warnings]
// reports skipped fields.
func ParseSupported(ctx context.Context, filename string, data []byte, namespace string, custom CustomKinds) (out []Manifest, generated int, skipped []string, err error) {
	p := parser{file: filename, namespace: namespace, custom: custom, skipUnsupported: true, meter: &meter{ctx: ctx}}
	if err := p.parse(data); err != nil {
		return nil, 0, nil, err
	}
	if len(p.out) == 0 && !p.skippedNoop {
		return nil, 0, nil, &Error{File: filename, Msg: "contains no supported objects"}
	}
	return p.out, p.generated, p.skippedMessages(), nil
}

// ParsePartial returns whatever objects can be decoded from an invalid manifest. Use them only to
// find further errors.
func ParsePartial(filename string, data []byte, namespace string, custom CustomKinds) []Manifest {
	p := parser{file: filename, namespace: namespace, custom: custom}
	_ = p.text(data) // the caller already has the error
	return append(p.out, p.partial...)
}

// displayName returns the name of an object of any kind, for use in a message.
func displayName(doc *value) string {
	name := stringValue(doc.at("metadata").at("name"))
	if name == "" {
		return "(unnamed)"
	}
	return name
}

// skipIfInvalid replaces the errors of the current object, if any, with a note that the object was
// skipped. before is the number of errors that earlier objects caused.
func (p *parser) skipIfInvalid(before int, name string) {
	if len(p.errs) > before {
		first := p.errs[before]
		first.Msg += ": " + name + " was skipped"
		p.errs = p.errs[:before]
		p.skipped = append(p.skipped, first)
	}
}
