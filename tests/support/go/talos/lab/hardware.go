package main

import (
	"log"
	"os"
	"path"
	"path/filepath"

	cosi "github.com/cosi-project/runtime/api/v1alpha1"
	"github.com/cosi-project/runtime/pkg/resource/protobuf"
	"github.com/siderolabs/talos/pkg/machinery/api/machine"
	resources "github.com/siderolabs/talos/pkg/machinery/resources/hardware"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// hardware supplies what a container lacks: a UUID, a power switch and an installer. It acts only
// after Talos has authorized a call and refused it because of the container.
//
//   - Reboot: Talos runs its shutdown sequence, has no power for ten seconds, and starts with the same
//     STATE and EPHEMERAL. The mode is ignored. Talos reports the stage `shutting down` instead of
//     `rebooting`, and the uptime is the host's.
//   - Shutdown: the same, but the node stays off.
//   - LifecycleService/Upgrade: returns exit code 0, and the next boot uses the Talos version that the
//     image names. The image pull before it is real.
//   - Get of SystemInformation: returns a fixed UUID.
//
// No installer runs, so nothing validates the configuration for the new version, and machined's log has
// no installation for the agent to find after a lost response. There is no boot loader, fallback boot,
// kexec or wipe. The schematic comes from a fixed /etc/extensions.yaml.
type hardware struct {
	uuid string
	// The node's directory, where tests/support/bed/src/real_talos/power.rs reads the files `button` and
	// `installed`. If it is empty, the node only gets a UUID.
	dir      string
	registry mirror
}

// The responses of a machine to the calls that a container refuses.
var acceptances = map[string]proto.Message{
	machine.MachineService_Reboot_FullMethodName:   &machine.RebootResponse{Messages: []*machine.Reboot{{ActorId: "lab"}}},
	machine.MachineService_Shutdown_FullMethodName: &machine.ShutdownResponse{Messages: []*machine.Shutdown{{ActorId: "lab"}}},
	machine.LifecycleService_Upgrade_FullMethodName: &machine.LifecycleServiceUpgradeResponse{
		Progress: &machine.LifecycleServiceInstallProgress{Response: &machine.LifecycleServiceInstallProgress_ExitCode{}},
	},
}

func (h hardware) replaces(method string) bool {
	return h.dir != "" && acceptances[method] != nil
}

// answer returns the response that replaces a refusal from Talos, or else the refusal.
func (h hardware) answer(method string, request []byte, refusal error) ([]byte, error) {
	if method == cosi.State_Get_FullMethodName && status.Code(refusal) == codes.NotFound {
		var asked cosi.GetRequest
		if proto.Unmarshal(request, &asked) == nil && asked.Type == resources.SystemInformationType {
			system := resources.NewSystemInformation(resources.SystemInformationID)
			system.TypedSpec().UUID, system.TypedSpec().Manufacturer = h.uuid, "lab"
			return proto.Marshal(&cosi.GetResponse{Resource: get(get(protobuf.FromResource(system)).Marshal())})
		}
	}
	if !h.replaces(method) || status.Convert(refusal).Message() != "method is not supported in container mode" {
		return nil, refusal
	}
	file, content := "button", path.Base(method)
	if method == machine.LifecycleService_Upgrade_FullMethodName {
		var asked machine.LifecycleServiceUpgradeRequest
		must(proto.Unmarshal(request, &asked))
		version, err := h.registry.installerVersion(asked.GetSource().GetImageName())
		if err != nil {
			return nil, err
		}
		file, content = "installed", version
	}
	log.Printf("%s: %s", file, content)
	must(os.WriteFile(filepath.Join(h.dir, file+".part"), []byte(content), 0o644))
	must(os.Rename(filepath.Join(h.dir, file+".part"), filepath.Join(h.dir, file)))
	return proto.Marshal(acceptances[method])
}

// edit reports the platform as metal, because Ichor does not upgrade containers.
func (h hardware) edit(method string, response []byte) []byte {
	if h.dir == "" || method != machine.MachineService_Version_FullMethodName {
		return response
	}
	var versions machine.VersionResponse
	must(proto.Unmarshal(response, &versions))
	for _, version := range versions.Messages {
		version.Platform = &machine.PlatformInfo{Name: "metal", Mode: "metal"}
	}
	return get(proto.Marshal(&versions))
}
