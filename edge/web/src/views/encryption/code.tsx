// Codes that people read from one screen and type into, or compare with, another.

import { Field } from "../controls/form.tsx";
import "./encryption.css";

export function Code({ code }: { code: string }) {
  return (
    <p class="key-code" dir="ltr" translate={false}>
      {code.split(/[- ]/).map((group, index) => (
        <span key={index}>{group} </span>
      ))}
    </p>
  );
}

/** Some browsers send the text of a field to a spelling service. */
export function CodeField({ label }: { label: string }) {
  return <Field label={label} name="code" autocapitalize="none" spellcheck={false} required />;
}
