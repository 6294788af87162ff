// The texts of the administration area, which load with it.

import { ar } from "./admin/ar.ts";
import { de } from "./admin/de.ts";
import { en } from "./admin/en.ts";
import { translated } from "./language.ts";

export const ta = translated({ en, de, ar });
