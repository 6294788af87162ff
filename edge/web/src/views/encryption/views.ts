// The encryption views, which load together.

export { SignOut } from "./backup.tsx";
export { DeviceList } from "./devices.tsx";
export { EncryptionSettings, SetUpNotice } from "./settings.tsx";
export { DeviceWarnings } from "./warnings.tsx";
