package backend

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Redactor returns a function that removes the names of other namespaces and their objects from a
// message. It returns nil if the caller is not limited to some namespaces.
//
// Messages explain conflicts over shared things such as addresses, ports and hosts by naming the
// other party, and much of that text is written by controllers that know no caller.
func (s *Server) Redactor(ctx context.Context) func(string) string {
	c := CallerFrom(ctx)
	if c.User.Name == "" {
		return nil
	}
	own, confined := s.Store.Authorizer().Confinement(c.User)
	if !confined {
		return nil
	}
	return redactor{store: s.Cfg.Consensus.Store(), own: own}.redact
}

// RedactError applies Redactor to the text and hint of an error. It drops a hint that would be
// changed, because the caller could not follow it.
func (s *Server) RedactError(ctx context.Context, text, hint string) (redactedText, redactedHint string) {
	redact := s.Redactor(ctx)
	if redact == nil {
		return text, hint
	}
	if redact(hint) != hint {
		hint = ""
	}
	return redact(text), hint
}

// RedactMessage applies Redactor to a copy of a response.
func (s *Server) RedactMessage(ctx context.Context, msg any) any {
	m, ok := msg.(proto.Message)
	redact := s.Redactor(ctx)
	if !ok || redact == nil {
		return msg
	}
	m = proto.Clone(m)
	redactFields(m.ProtoReflect(), redact)
	return m
}

func redactFields(m protoreflect.Message, redact func(string) string) {
	// The documents and diffs of writes are the user's own objects.
	isWrite := strings.HasPrefix(string(m.Descriptor().Name()), "Appl") || m.Descriptor().Name() == "PatchResponse"
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsMap(), isWrite && (field.Name() == "document" || field.Name() == "diff"):
		case field.IsList():
			for list, i := value.List(), 0; i < list.Len(); i++ {
				list.Set(i, redactValue(field, list.Get(i), redact))
			}
		default:
			m.Set(field, redactValue(field, value, redact))
		}
		return true
	})
}

func redactValue(field protoreflect.FieldDescriptor, value protoreflect.Value, redact func(string) string) protoreflect.Value {
	switch field.Kind() {
	case protoreflect.StringKind:
		return protoreflect.ValueOfString(redact(value.String()))
	case protoreflect.BytesKind:
		return protoreflect.ValueOfBytes([]byte(redact(string(value.Bytes()))))
	case protoreflect.MessageKind:
		redactFields(value.Message(), redact)
	}
	return value
}
