// This follows the README's recipe up to its first statement, and obeys commands as sql_driver.c does.
/* global db */
require("readline")
  .createInterface({ input: process.stdin })
  .on("line", (line) => {
    try {
      const statement = db.prepare(line.slice(2));
      if (statement.reader) {
        console.log("ok", String(statement.pluck().get()));
      } else {
        statement.run();
        console.log("ok", "");
      }
    } catch (error) {
      console.log("error", error.message);
    }
  });
