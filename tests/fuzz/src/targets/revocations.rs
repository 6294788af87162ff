//! Lists of revoked certificates.

use mesh::Admission;

fuzz!(["# stolen in May\n00:0A:bc # r2/edge/7\n\n7f\n"], |input| {
    let Ok(text) = str::from_utf8(input) else { return };
    match Admission::parse_revoked(text) {
        Ok(serials) => {
            let printed: String = serials.iter().map(|serial| format!("{serial}\n")).collect();
            assert_eq!(Admission::parse_revoked(&printed), Ok(serials));
        }
        Err(wrong) => assert!((1..=text.lines().count()).contains(&wrong.line)),
    }
});
