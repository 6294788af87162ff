// The SRE console. `mesh/` tracks the state reported by the node that serves the page, `views/`
// renders it with the components in `parts/`, and `orders/` sends admin commands.

import { render } from "preact";
import { App } from "./app.tsx";
import { subscribe } from "./mesh/live.ts";
import "uplot/dist/uPlot.min.css";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/parts.css";

subscribe();
render(<App />, document.body);
