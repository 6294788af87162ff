// Pages link to source files with relative paths that leave docs/. The site is built in
// target/book, so those links are redirected to the checkout. To publish the site, set
// `sourceRoot` to the URL of a source browser.
{
  const sourceRoot = `${path_to_root}../../`;
  const outside = `${path_to_root}../`;
  for (const link of document.querySelectorAll("main a[href]")) {
    const href = link.getAttribute("href");
    if (!href.startsWith(outside)) continue;
    link.href = sourceRoot + href.slice(outside.length).replace(/\.html(#|$)/, ".md$1");
  }
}
