package kube

import (
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/json"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/runtime/serializer/versioning"
)

// codecs implements runtime.NegotiatedSerializer for one resource.
type codecs struct {
	types *scheme
	media []runtime.SerializerInfo
}

func newCodecs(types *scheme) *codecs {
	text := func(opt json.SerializerOptions) runtime.Serializer {
		return json.NewSerializerWithOptions(json.DefaultMetaFactory, types, types, opt)
	}
	compact := text(json.SerializerOptions{StreamingCollectionsEncoding: true})
	c := &codecs{types: types, media: []runtime.SerializerInfo{{
		MediaType: runtime.ContentTypeJSON, MediaTypeType: "application", MediaTypeSubType: "json", EncodesAsText: true,
		Serializer:       compact,
		PrettySerializer: text(json.SerializerOptions{Pretty: true}),
		StrictSerializer: suggestingSerializer{text(json.SerializerOptions{Strict: true})},
		StreamSerializer: &runtime.StreamSerializerInfo{EncodesAsText: true, Serializer: compact, Framer: json.Framer},
	}, {
		MediaType: runtime.ContentTypeYAML, MediaTypeType: "application", MediaTypeSubType: "yaml", EncodesAsText: true,
		Serializer:       text(json.SerializerOptions{Yaml: true}),
		StrictSerializer: suggestingSerializer{text(json.SerializerOptions{Yaml: true, Strict: true})},
	}}}
	// Testing for the protobuf methods is not enough: every type inherits them from ObjectMeta.
	if isUpstream(types.objectType) {
		binary := protobuf.NewSerializerWithOptions(types, types, protobuf.SerializerOptions{StreamingCollectionsEncoding: true})
		c.media = append(c.media, runtime.SerializerInfo{
			MediaType: runtime.ContentTypeProtobuf, MediaTypeType: "application", MediaTypeSubType: "vnd.kubernetes.protobuf",
			Serializer: binary, StrictSerializer: binary,
			StreamSerializer: &runtime.StreamSerializerInfo{Serializer: protobuf.NewRawSerializer(types, types), Framer: protobuf.LengthDelimitedFramer},
		})
	}
	return c
}

func (c *codecs) SupportedMediaTypes() []runtime.SerializerInfo { return c.media }

func (c *codecs) EncoderForVersion(e runtime.Encoder, gv runtime.GroupVersioner) runtime.Encoder {
	return versioning.NewCodec(e, nil, c.types, c.types, c.types, c.types, gv, nil, schemeName)
}

func (c *codecs) DecoderToVersion(d runtime.Decoder, gv runtime.GroupVersioner) runtime.Decoder {
	if c.types.res.Custom != nil {
		_, strict := d.(suggestingSerializer)
		d = pruningDecoder{d, c.types.res, strict}
	}
	return versioning.NewCodec(nil, d, c.types, c.types, c.types, c.types, nil, gv, schemeName)
}
