// Shares the theme with the console. The manual also works without this script.
const root = document.documentElement
root.dataset.theme = localStorage.getItem('muster-theme') || (matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light')

addEventListener('click', (event) => {
  if (event.target.id !== 'theme') return
  root.dataset.theme = root.dataset.theme === 'dark' ? 'light' : 'dark'
  localStorage.setItem('muster-theme', root.dataset.theme)
})

addEventListener('DOMContentLoaded', () => {
  const current = document.querySelector('nav [aria-current]')
  if (current) current.parentElement.scrollTop = current.offsetTop - innerHeight / 3
})
