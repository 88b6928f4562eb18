// One GPU, with the calls that nvidia-ctk makes. As a program, it stands for nvidia-smi.

#include <stdio.h>
#include <string.h>

enum { SUCCESS = 0, NOT_SUPPORTED = 3 };

static int gpu;

static int text(char *to, unsigned size, const char *value) {
    snprintf(to, size, "%s", value);
    return SUCCESS;
}

int main(void) { return 0; }
int nvmlInit_v2(void) { return SUCCESS; }
int nvmlShutdown(void) { return SUCCESS; }
const char *nvmlErrorString(int) { return "the mock has no answer"; }
int nvmlSystemGetDriverVersion(char *, unsigned) { return NOT_SUPPORTED; }
int nvmlDeviceGetMigMode(void *, unsigned *, unsigned *) { return NOT_SUPPORTED; }
int nvmlDeviceGetName(void *, char *name, unsigned size) { return text(name, size, "mock"); }
int nvmlDeviceGetUUID(void *, char *id, unsigned size) { return text(id, size, "GPU-00000000-0000-0000-0000-000000000001"); }
int nvmlDeviceGetCount_v2(unsigned *count) { return *count = 1, SUCCESS; }
int nvmlDeviceGetMinorNumber(void *, unsigned *minor) { return *minor = 0, SUCCESS; }
int nvmlDeviceGetHandleByIndex_v2(unsigned, void **handle) { return *handle = &gpu, SUCCESS; }
int nvmlDeviceGetHandleByUUID(const char *, void **handle) { return *handle = &gpu, SUCCESS; }

struct pci_info {
    char short_id[16];
    unsigned numbers[5];
    char id[32];
};

int nvmlDeviceGetPciInfo_v3(void *, struct pci_info *info) {
    memset(info, 0, sizeof *info);
    return text(info->id, sizeof info->id, "00000000:17:00.0");
}
