//! Lists the built files of the two web apps for `src/pages.rs` to embed. The files are committed,
//! so the build does not need Node.js.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

fn main() -> io::Result<()> {
    let out = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    for (page, dist) in
        [("chat", "../../../edge/web/dist"), ("console", "../../cluster/admin/console/dist")]
    {
        // Watch the whole directory, so that new files are detected too.
        println!("cargo::rerun-if-changed={dist}");
        let is_built = Path::new(dist).join("index.html").exists();
        assert!(is_built, "{dist} has no index.html; run `npm ci && npm run build`");
        let dist = fs::canonicalize(dist)?;
        let mut rows = Vec::new();
        list(&dist, &dist, &mut rows)?;
        rows.sort();
        fs::write(out.join(format!("{page}.rs")), format!("&[{}]", rows.concat()))?;
    }
    Ok(())
}

fn list(dist: &Path, dir: &Path, rows: &mut Vec<String>) -> io::Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        if path.is_dir() {
            list(dist, &path, rows)?;
        } else {
            let name = path.strip_prefix(dist).expect("the file was found under `dist`");
            rows.push(format!("({name:?}, include_bytes!({path:?})),"));
        }
    }
    Ok(())
}
