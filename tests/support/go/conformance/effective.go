package main

import (
	"encoding/json"
	"fmt"
	"os"
	"reflect"
	"regexp"

	"github.com/siderolabs/talos/pkg/machinery/config/config"
)

// accessors matches the methods through which Talos' controllers read a setting with two forms.
var accessors = regexp.MustCompile(`^(K8s|Network(Resolver|HostDNS|TimeSync|KubeSpan)Config|DiscoveryServiceConfigs|ImageCacheConfig|CRIBaseRuntimeSpecConfig)`)

// effective reads a list of configurations, and prints the values of each, or null if Talos rejects it.
func effective() error {
	var texts []string

	if err := json.NewDecoder(os.Stdin).Decode(&texts); err != nil {
		return err
	}

	all := make([]map[string]string, len(texts))

	for i, text := range texts {
		provider, err := loadValid([]byte(text))
		if err != nil {
			continue
		}

		var whole config.Config = provider

		all[i] = map[string]string{}
		value := reflect.ValueOf(&whole).Elem()

		for method := range value.NumMethod() {
			if name := value.Type().Method(method).Name; accessors.MatchString(name) {
				describe(name, value.Method(method).Call(nil)[0], all[i])
			}
		}

		// The controller adds these itself.
		if server := whole.K8sAPIServerConfig(); server != nil && server.InjectDefaultAuthorizers() {
			all[i]["K8sAuthorizerConfigs.node.Type"] = "Node"
			all[i]["K8sAuthorizerConfigs.rbac.Type"] = "RBAC"
		}
	}

	return print(all)
}

// describe adds every value that is reachable from value through methods, lists and maps.
func describe(path string, value reflect.Value, found map[string]string) {
	switch kind := value.Kind(); {
	case (kind == reflect.Interface || kind == reflect.Pointer) && value.IsNil():
	case kind == reflect.Interface && value.NumMethod() > 0:
		for i := range value.NumMethod() {
			if method := value.Method(i); method.Type().NumIn() == 0 && method.Type().NumOut() == 1 {
				describe(path+"."+value.Type().Method(i).Name, method.Call(nil)[0], found)
			}
		}
	case kind == reflect.Interface:
		describe(path, value.Elem(), found)
	case kind == reflect.Map:
		for key, item := range value.Seq2() {
			describe(fmt.Sprintf("%s.%v", path, key), item, found)
		}
	case kind == reflect.Slice && value.Type().Elem().Kind() != reflect.Uint8:
		for i := range value.Len() {
			name := fmt.Sprint(i)
			if named, ok := value.Index(i).Interface().(interface{ Name() string }); ok && named.Name() != "legacy" && named.Name() != "default" {
				name = named.Name()
			}

			describe(path+"."+name, value.Index(i), found)
		}
	case kind == reflect.Pointer:
		encoded, _ := json.Marshal(value.Interface())
		found[path] = string(encoded)
	default:
		found[path] = fmt.Sprint(value.Interface())
	}
}
