package manifest

// convertIngress converts the spec of a v1beta1 Ingress.
func convertIngress(spec *value) (*value, []string) {
	defaulted := false
	convertPath := func(path *value) *value {
		if t := path.at("pathType"); path.shape == mapping && (t == nil || t.shape == null) {
			path = path.withField("pathType", scalar(path.line, "ImplementationSpecific"))
			defaulted = true
		}
		return path.with("backend", func(b *value) pair { return pair{name: "backend", val: convertBackend(b)} })
	}
	if spec.at("defaultBackend") == nil {
		spec = spec.with("backend", func(b *value) pair { return pair{name: "defaultBackend", val: convertBackend(b)} })
	}
	spec = spec.withItems("rules", func(rule *value) *value {
		return rule.with("http", func(http *value) pair { return pair{name: "http", val: http.withItems("paths", convertPath)} })
	})
	if defaulted {
		return spec, []string{"pathType: ImplementationSpecific"}
	}
	return spec, nil
}

// convertBackend replaces serviceName and servicePort with service.
func convertBackend(backend *value) *value {
	name, port := backend.at("serviceName"), backend.at("servicePort")
	if name == nil || backend.at("service") != nil {
		return backend
	}
	service := newMapping(name.line, "name", name)
	if port != nil {
		field := "name"
		if port.shape == integer {
			field = "number"
		}
		service = service.withField("port", newMapping(port.line, field, port))
	}
	out := newMapping(backend.line, "service", service)
	for _, f := range backend.fields {
		if f.name != "serviceName" && f.name != "servicePort" {
			out.fields = append(out.fields, f)
		}
	}
	return out
}

// withItems returns a copy of the mapping v in which change is applied to each item of the named
// list.
func (v *value) withItems(name string, change func(*value) *value) *value {
	return v.with(name, func(old *value) pair {
		next := *old
		next.items = nil
		for _, item := range old.items {
			next.items = append(next.items, change(item))
		}
		return pair{name: name, val: &next}
	})
}
