// The SRE console. `mesh/` follows the node that serves the page, `views/` shows that with `parts/`,
// and `orders/` changes it.

import { render } from "preact";
import { App } from "./app.tsx";
import { follow } from "./mesh/live.ts";
import "uplot/dist/uPlot.min.css";
import "./styles/base.css";
import "./styles/layout.css";
import "./styles/parts.css";

follow();
render(<App />, document.body);
