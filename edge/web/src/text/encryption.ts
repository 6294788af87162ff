// The texts of the encryption views, which load with them.

import { ar } from "./encryption/ar.ts";
import { de } from "./encryption/de.ts";
import { en } from "./encryption/en.ts";
import { translated } from "./language.ts";

export const te = translated({ en, de, ar });
