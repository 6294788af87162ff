import { type Conversation, readHistory } from "../../model/conversation.ts";
import { navigate, paths } from "../../route.ts";
import { t } from "../../text/language.ts";
import { close, Dialog } from "../controls/dialog.tsx";
import { Form } from "../controls/form.tsx";

interface Props {
  conversation: Conversation;
}

export function JumpToDate({ conversation }: Props) {
  const jump = async ({ date }: Record<string, string>) => {
    // A date without a time would be parsed as UTC.
    const at_ms = Math.max(0, new Date(`${date}T00:00`).getTime());
    const [first] = (await readHistory(conversation.id, { at_ms, limit: 1 })).messages;
    close();
    navigate(paths.conversation(conversation.id));
    await conversation.timeline.jump({ seq: first?.seq, highlight: true, focus: !first?.thread });
  };
  return (
    <Dialog title={t.jumpToDate}>
      <Form action={t.jump} onSubmit={jump}>
        <label class="field">
          {t.date}
          <input type="date" name="date" max="9999-12-31" required autoFocus />
        </label>
      </Form>
    </Dialog>
  );
}
